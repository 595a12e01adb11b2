/* What the libraries for faults share: a file that the driver writes, and delays that it can end. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/file.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

enum { SLICE_US = 10000 };

/* Maps the file that this environment variable names, so that a change works at once; or NULL.
 * The file stays open and locked, which tells the driver that this process has the library
 * (chaos/process/node_library.py). */
static inline void *map_shared(const char *variable, size_t size) {
    const char *path = getenv(variable);
    int fd = path ? open(path, O_RDWR | O_CLOEXEC) : -1;
    if (fd < 0) return NULL;
    void *map = mmap(NULL, size, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    if (map == MAP_FAILED) {
        close(fd);
        return NULL;
    }
    flock(fd, LOCK_SH);
    return map;
}

static inline int64_t monotonic_us(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (int64_t)now.tv_sec * 1000000 + now.tv_nsec / 1000;
}

/* Waits for the delay. It is read again and again, so that healing ends a wait in progress. */
static inline void wait_for(const volatile uint32_t *delay_us) {
    if (!*delay_us) return;
    int64_t began = monotonic_us(), left;
    while ((left = began + *delay_us - monotonic_us()) > 0) {
        struct timespec slice = {0, (left < SLICE_US ? left : SLICE_US) * 1000};
        nanosleep(&slice, NULL);
    }
}
