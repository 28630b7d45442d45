/* After die_at(n), the process kills itself with SIGKILL just before its nth file system change.
 * die_at(0) disables this. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <signal.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <sys/sendfile.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <unistd.h>

static atomic_long left;

void die_at(long nth)
{
    left = nth;
}

static void *next_of(const char *name)
{
    if (left > 0 && --left == 0)
        kill(getpid(), SIGKILL);
    return dlsym(RTLD_NEXT, name);
}

#define CHANGES(result, name, parameters, arguments)                                               \
    result name parameters                                                                         \
    {                                                                                              \
        result(*next) parameters = next_of(#name);                                                 \
        return next arguments;                                                                     \
    }

CHANGES(ssize_t, write, (int file, const void *from, size_t size), (file, from, size))
CHANGES(ssize_t, writev, (int file, const struct iovec *from, int count), (file, from, count))
CHANGES(ssize_t, pwrite, (int file, const void *from, size_t size, off_t at), (file, from, size, at))
CHANGES(ssize_t, pwrite64, (int file, const void *from, size_t size, off_t at), (file, from, size, at))
CHANGES(ssize_t, sendfile, (int to, int from, off_t *at, size_t size), (to, from, at, size))
CHANGES(ssize_t, sendfile64, (int to, int from, off_t *at, size_t size), (to, from, at, size))
CHANGES(int, ftruncate, (int file, off_t size), (file, size))
CHANGES(int, ftruncate64, (int file, off_t size), (file, size))
CHANGES(int, rename, (const char *from, const char *to), (from, to))
CHANGES(int, link, (const char *from, const char *to), (from, to))
CHANGES(int, unlink, (const char *path), (path))
CHANGES(int, rmdir, (const char *path), (path))
CHANGES(int, mkdir, (const char *path, mode_t mode), (path, mode))

#define OPENS(name)                                                                                \
    int name(const char *path, int flags, ...)                                                     \
    {                                                                                              \
        int (*next)(const char *, int, ...);                                                       \
        mode_t mode = 0;                                                                           \
        va_list more;                                                                              \
        next = flags & O_CREAT ? next_of(#name) : dlsym(RTLD_NEXT, #name);                         \
        va_start(more, flags);                                                                     \
        if (flags & O_CREAT)                                                                       \
            mode = va_arg(more, mode_t);                                                           \
        va_end(more);                                                                              \
        return next(path, flags, mode);                                                            \
    }

OPENS(open)
OPENS(open64)
