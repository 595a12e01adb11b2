/* Makes the disk of one process fail or be slow, when told to at run time.
 *
 * Loaded by LD_PRELOAD into a node. Writes and syncs of files below $QUORUMVAULT_SHIM_BELOW obey the
 * rules in the file $QUORUMVAULT_SHIM_RULES, which is mapped, so that a rule works from the moment
 * in which the other side writes it (chaos/process/disk_shim.py) and `hits` tells there what was done.
 * Everything else passes untouched, and so does everything while no rule is set.
 */
#include "node_library.h"

#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <sys/uio.h>

/* Keep in step with RULE in disk_shim.py. */
struct rule {
    uint32_t error;    /* errno to fail with; 0: only the delay */
    uint32_t left;     /* how many more calls; FOREVER: no end; 0: no rule */
    uint32_t delay_us; /* before the call, or before it fails */
    uint32_t hits;     /* calls that met the rule */
};
#define FOREVER UINT32_MAX
enum { ON_WRITE, ON_SYNC, RULES };

static struct rule *rules;
static char below[PATH_MAX];

__attribute__((constructor)) static void load(void) {
    const char *root = getenv("QUORUMVAULT_SHIM_BELOW");
    if (!root || strlen(root) >= sizeof below) return;
    strcpy(below, root);
    rules = map_shared("QUORUMVAULT_SHIM_RULES", RULES * sizeof *rules);
}

static int is_below(int fd) {
    char link[64], path[PATH_MAX];
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    ssize_t length = readlink(link, path, sizeof path - 1);
    if (length <= 0) return 0;
    path[length] = 0;
    const char *rest = path;
    for (const char *wanted = below; *wanted; wanted++) {
        if (*wanted == '*') rest += strcspn(rest, "/");
        else if (*wanted != *rest++) return 0;
    }
    if (*rest == '-') rest += 1 + strspn(rest + 1, "0123456789"); /* store-N */
    return *rest == '/';
}

/* The errno that this call is to fail with, or 0: let it pass. fd -1: no file to look at. */
static int verdict(int which, int fd) {
    if (!rules) return 0;
    struct rule *rule = &rules[which];
    uint32_t left = __atomic_load_n(&rule->left, __ATOMIC_ACQUIRE);
    if (left == 0 || (fd >= 0 && !is_below(fd))) return 0;
    while (left != FOREVER &&
           !__atomic_compare_exchange_n(&rule->left, &left, left - 1, 0, __ATOMIC_ACQ_REL,
                                        __ATOMIC_ACQUIRE))
        if (left == 0) return 0;
    uint32_t error = rule->error;
    __atomic_add_fetch(&rule->hits, 1, __ATOMIC_ACQ_REL);
    wait_for(&rule->delay_us);
    return (int)error;
}

#define PASS(which, fd, name, ...)                                     \
    static __typeof__(name) *real;                                     \
    if (!real) real = (__typeof__(name) *)dlsym(RTLD_NEXT, #name);     \
    int error = verdict(which, fd);                                    \
    if (error) {                                                       \
        errno = error;                                                 \
        return -1;                                                     \
    }                                                                  \
    return real(__VA_ARGS__)

ssize_t write(int fd, const void *data, size_t size) { PASS(ON_WRITE, fd, write, fd, data, size); }
ssize_t pwrite(int fd, const void *data, size_t size, off_t at) {
    PASS(ON_WRITE, fd, pwrite, fd, data, size, at);
}
ssize_t pwrite64(int fd, const void *data, size_t size, off64_t at) {
    PASS(ON_WRITE, fd, pwrite64, fd, data, size, at);
}
ssize_t writev(int fd, const struct iovec *parts, int count) {
    PASS(ON_WRITE, fd, writev, fd, parts, count);
}
ssize_t pwritev(int fd, const struct iovec *parts, int count, off_t at) {
    PASS(ON_WRITE, fd, pwritev, fd, parts, count, at);
}
int fsync(int fd) { PASS(ON_SYNC, fd, fsync, fd); }
int fdatasync(int fd) { PASS(ON_SYNC, fd, fdatasync, fd); }
int msync(void *at, size_t size, int flags) { PASS(ON_SYNC, -1, msync, at, size, flags); }
