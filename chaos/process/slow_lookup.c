/* Delays the lookups of the name "localhost" in one process, as a silent first name server would.
 *
 * Loaded by LD_PRELOAD into a node. Each lookup reads its delay, in milliseconds, from the file
 * $QUORUMVAULT_LOOKUP_FILE (chaos/process/slow_lookup.py).
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

static void delay(void) {
    const char *path = getenv("QUORUMVAULT_LOOKUP_FILE");
    FILE *file = path ? fopen(path, "re") : NULL;
    if (!file) return;
    long ms;
    if (fscanf(file, "%ld", &ms) != 1) ms = 0;
    fclose(file);
    struct timespec rest = {ms / 1000, ms % 1000 * 1000000};
    while (nanosleep(&rest, &rest) != 0 && errno == EINTR) continue;
}

int getaddrinfo(const char *name, const char *service, const struct addrinfo *hints,
                struct addrinfo **found) {
    int numeric = hints && hints->ai_flags & AI_NUMERICHOST;
    if (name && !numeric && strcmp(name, "localhost") == 0) delay();
    return ((__typeof__(getaddrinfo) *)dlsym(RTLD_NEXT, "getaddrinfo"))(name, service, hints, found);
}
