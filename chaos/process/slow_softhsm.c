/* A PKCS#11 module that passes every call on to another one, and makes each signature slow.
 *
 * $QUORUMVAULT_SLOW_HSM_MODULE is the real module. The file $QUORUMVAULT_SLOW_HSM_DELAY holds the
 * delay in microseconds. It is mapped, so that a change works at once (chaos/process/slow_hsm.py).
 */
#include "node_library.h"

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
    if (signature) wait_for(delay_us); /* otherwise only the size is wanted */
    return real->sign(session, data, size, signature, signature_size);
}

unsigned long C_GetFunctionList(struct functions **list) {
    const char *module = getenv("QUORUMVAULT_SLOW_HSM_MODULE");
    void *library = module ? dlopen(module, RTLD_NOW) : NULL;
    if (!library) return CKR_GENERAL_ERROR;
    if (!delay_us) delay_us = map_shared("QUORUMVAULT_SLOW_HSM_DELAY", sizeof *delay_us);
    __typeof__(C_GetFunctionList) *get = dlsym(library, "C_GetFunctionList");
    if (!delay_us || !get || get(&real) != CKR_OK) return CKR_GENERAL_ERROR;
    slowed = *real;
    slowed.sign = sign;
    *list = &slowed;
    return CKR_OK;
}
