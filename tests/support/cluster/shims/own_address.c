/* Makes connections within 127.0.0.0/8 originate from OWN_ADDRESS instead of 127.0.0.1, so that a
 * packet filter can tell which node sent a packet. */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <dlfcn.h>
#include <errno.h>
#include <netinet/in.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>

static in_addr_t own_address;

__attribute__((constructor)) static void read_address(void)
{
    const char *address = getenv("OWN_ADDRESS");
    if (address == NULL || inet_pton(AF_INET, address, &own_address) != 1)
        abort(); /* the packet filter would miss this node */
}

/* Returns the IPv4 part of a socket address. gRPC uses IPv4-mapped IPv6 addresses. */
static in_addr_t *ipv4_of(struct sockaddr_storage *address)
{
    struct in6_addr *mapped = &((struct sockaddr_in6 *)address)->sin6_addr;
    if (address->ss_family == AF_INET)
        return &((struct sockaddr_in *)address)->sin_addr.s_addr;
    if (address->ss_family == AF_INET6 && IN6_IS_ADDR_V4MAPPED(mapped))
        return &mapped->s6_addr32[3];
    return NULL;
}

int connect(int file, const struct sockaddr *to, socklen_t size)
{
    int (*next)(int, const struct sockaddr *, socklen_t) = dlsym(RTLD_NEXT, "connect");
    struct sockaddr_storage from = {0};
    in_addr_t *address;
    if (size > sizeof from)
        return next(file, to, size);
    memcpy(&from, to, size);
    address = ipv4_of(&from);
    if (address != NULL && (ntohl(*address) >> 24) == 127) {
        *address = own_address;
        ((struct sockaddr_in *)&from)->sin_port = 0; /* the same offset as in IPv6 */
        if (bind(file, (struct sockaddr *)&from, size) != 0 && errno != EINVAL)
            return -1; /* EINVAL: already bound by an earlier attempt */
    }
    return next(file, to, size);
}
