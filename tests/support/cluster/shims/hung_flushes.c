/* While the file named by HUNG_FLUSHES exists, every sync of a RocksDB table (*.sst) hangs. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

int fdatasync(int file)
{
    int (*next)(int) = (int (*)(int))dlsym(RTLD_NEXT, "fdatasync");
    const char *fault = getenv("HUNG_FLUSHES");
    char link[64], path[4096];
    ssize_t size;
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    size = readlink(link, path, sizeof path);
    if (fault != NULL && size > 4 && memcmp(path + size - 4, ".sst", 4) == 0)
        while (access(fault, F_OK) == 0)
            usleep(10000);
    return next(file);
}
