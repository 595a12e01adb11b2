/* A PKCS#11 module that passes every call on to another one, and makes each signature slow.
 *
 * $QUORUMVAULT_SLOW_HSM_MODULE is the real module. The file $QUORUMVAULT_SLOW_HSM_DELAY holds the
 * delay in microseconds. It is mapped, so that a change works at once (chaos/process/slow_hsm.py).
 */
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

enum { CKR_OK = 0, CKR_GENERAL_ERROR = 5 };

/* CK_FUNCTION_LIST of PKCS#11 2.40, which has 68 functions. */
struct functions {
    unsigned char version[2];
    void *before_sign[43];
    unsigned long (*sign)(unsigned long, void *, unsigned long, void *, unsigned long *);
    void *after_sign[24];
};

static struct functions *real, slowed;
static const volatile uint32_t *delay_us;

static unsigned long sign(unsigned long session, void *data, unsigned long size, void *signature,
                          unsigned long *signature_size) {
    uint32_t wait_us = signature ? *delay_us : 0; /* otherwise only the size is wanted */
    struct timespec rest = {wait_us / 1000000, (long)(wait_us % 1000000) * 1000};
    while (wait_us && nanosleep(&rest, &rest) != 0 && errno == EINTR) continue;
    return real->sign(session, data, size, signature, signature_size);
}

unsigned long C_GetFunctionList(struct functions **list) {
    const char *module = getenv("QUORUMVAULT_SLOW_HSM_MODULE");
    const char *delay = getenv("QUORUMVAULT_SLOW_HSM_DELAY");
    void *library = module && delay ? dlopen(module, RTLD_NOW) : NULL;
    if (!library) return CKR_GENERAL_ERROR;
    int fd = open(delay, O_RDONLY | O_CLOEXEC);
    if (fd < 0) return CKR_GENERAL_ERROR;
    void *map = mmap(NULL, sizeof *delay_us, PROT_READ, MAP_SHARED, fd, 0);
    close(fd);
    __typeof__(C_GetFunctionList) *get = dlsym(library, "C_GetFunctionList");
    if (map == MAP_FAILED || !get || get(&real) != CKR_OK) return CKR_GENERAL_ERROR;
    delay_us = map;
    slowed = *real;
    slowed.sign = sign;
    *list = &slowed;
    return CKR_OK;
}
