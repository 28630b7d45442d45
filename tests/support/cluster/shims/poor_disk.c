/* Simulates features that some network file systems lack. DISK_LACKS names them:
 *   links           hard links fail with EPERM
 *   flock, fcntl    locks of this kind fail with ENOLCK; RocksDB uses fcntl locks */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static int lacks(const char *what)
{
    const char *all = getenv("DISK_LACKS");
    return all != NULL && strstr(all, what) != NULL;
}

static int fail(int error)
{
    errno = error;
    return -1;
}

int link(const char *from, const char *to)
{
    int (*next)(const char *, const char *) = dlsym(RTLD_NEXT, "link");
    return lacks("links") ? fail(EPERM) : next(from, to);
}

int linkat(int from_directory, const char *from, int to_directory, const char *to, int flags)
{
    int (*next)(int, const char *, int, const char *, int) = dlsym(RTLD_NEXT, "linkat");
    return lacks("links") ? fail(EPERM) : next(from_directory, from, to_directory, to, flags);
}

int flock(int file, int operation)
{
    int (*next)(int, int) = dlsym(RTLD_NEXT, "flock");
    return lacks("flock") ? fail(ENOLCK) : next(file, operation);
}

#define CONTROLS(name)                                                                             \
    int name(int file, int command, ...)                                                           \
    {                                                                                              \
        int (*next)(int, int, ...) = dlsym(RTLD_NEXT, #name);                                      \
        va_list more;                                                                              \
        long given;                                                                                \
        va_start(more, command);                                                                   \
        given = va_arg(more, long);                                                                \
        va_end(more);                                                                              \
        if ((command == F_SETLK || command == F_SETLKW) && lacks("fcntl"))                         \
            return fail(ENOLCK);                                                                    \
        return next(file, command, given);                                                         \
    }

CONTROLS(fcntl)
CONTROLS(fcntl64)
