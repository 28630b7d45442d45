/* While the file named by FSYNC_FAULT exists, its content controls fsync and fdatasync:
 *   fail      fail with EIO
 *   slow 300  take 300 ms longer
 *   hang      block until the file changes or is removed
 *   lie       report success without syncing
 * Asynchronous syncs (io_submit) are rejected meanwhile, so that the node uses these calls. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

typedef int sync_function(int);

static void read_fault(char fault[32])
{
    const char *path = getenv("FSYNC_FAULT");
    int control = path == NULL ? -1 : open(path, O_RDONLY | O_CLOEXEC);
    memset(fault, 0, 32);
    if (control >= 0) {
        if (read(control, fault, 31) < 0)
            abort();
        close(control);
    }
}

static int with_fault(const char *name, int file)
{
    sync_function *next = (sync_function *)dlsym(RTLD_NEXT, name);
    char fault[32];
    for (read_fault(fault); strncmp(fault, "hang", 4) == 0; read_fault(fault))
        usleep(20000);
    if (strncmp(fault, "lie", 3) == 0)
        return 0;
    if (strncmp(fault, "fail", 4) == 0) {
        errno = EIO;
        return -1;
    }
    if (strncmp(fault, "slow ", 5) == 0)
        usleep(1000 * atoi(fault + 5));
    return next(file);
}

int fsync(int file)
{
    return with_fault("fsync", file);
}

int fdatasync(int file)
{
    return with_fault("fdatasync", file);
}

long syscall(long number, ...)
{
    long (*next)(long, ...) = (long (*)(long, ...))dlsym(RTLD_NEXT, "syscall");
    long given[6];
    char fault[32] = "";
    va_list arguments;
    va_start(arguments, number);
    for (int i = 0; i < 6; i++)
        given[i] = va_arg(arguments, long);
    va_end(arguments);
    if (number == SYS_io_submit)
        read_fault(fault);
    if (fault[0]) {
        errno = EINVAL;
        return -1;
    }
    return next(number, given[0], given[1], given[2], given[3], given[4], given[5]);
}
