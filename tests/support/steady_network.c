/* Keeps a process from being told about changes of the machine's networks. Loaded by LD_PRELOAD.
 *
 * Whenever an interface gains or loses an address, Chromium fails every request that still waits for
 * a connection with ERR_NETWORK_CHANGED, even a request to localhost. Docker changes addresses each
 * time it starts or stops a container. Chromium learns of a change through the multicast groups of a
 * routing socket (net/base/address_tracker_linux.cc), so this library clears the groups whenever a
 * netlink socket is bound. The process can still ask for the current addresses.
 */
#include <linux/netlink.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

int bind(int fd, const struct sockaddr *address, socklen_t length) {
    struct sockaddr_nl without_groups;
    if (length == sizeof without_groups && address->sa_family == AF_NETLINK) {
        without_groups = *(const struct sockaddr_nl *)address;
        without_groups.nl_groups = 0;
        address = (const struct sockaddr *)&without_groups;
    }
    return (int)syscall(SYS_bind, fd, address, length);
}
