/* Delays the lookups of the name "localhost" in one process, as a silent first name server would.
 *
 * Loaded by LD_PRELOAD into a node. The file $QUORUMVAULT_LOOKUP_FILE holds the delay in
 * microseconds (chaos/process/slow_lookup.py).
 */
#include "node_library.h"

#include <netdb.h>
#include <string.h>

static const volatile uint32_t *delay_us;

__attribute__((constructor)) static void load(void) {
    delay_us = map_shared("QUORUMVAULT_LOOKUP_FILE", sizeof *delay_us);
}

int getaddrinfo(const char *name, const char *service, const struct addrinfo *hints,
                struct addrinfo **found) {
    int numeric = hints && hints->ai_flags & AI_NUMERICHOST;
    if (delay_us && name && !numeric && strcmp(name, "localhost") == 0) wait_for(delay_us);
    return ((__typeof__(getaddrinfo) *)dlsym(RTLD_NEXT, "getaddrinfo"))(name, service, hints, found);
}
