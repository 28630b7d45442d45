/* Makes SHARED_DIRECTORY behave like a network file system in trouble. While the file named by
 * SHARED_FAULT exists, its content controls each call with an absolute path in that directory:
 *   fail      fail with EIO, as on a soft mount
 *   hang      block until the file changes or is removed, as on a hard mount
 *   held      block only the rename or unlink of a file, as if a dead host had a delegation on it
 *   slow 300  take 300 ms longer
 *   lose      fail with EIO after a link or a rename has taken effect */
#define _GNU_SOURCE
#include <dirent.h>
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum outcome { SUCCEEDS, FAILS, LOSES_RESPONSE };

static void read_fault(char fault[32])
{
    int control = open(getenv("SHARED_FAULT"), O_RDONLY | O_CLOEXEC); /* Python calls open64 */
    memset(fault, 0, 32);
    if (control >= 0) {
        if (read(control, fault, 31) < 0)
            abort();
        close(control);
    }
}

static int is_shared(const char *path)
{
    const char *directory = getenv("SHARED_DIRECTORY");
    return directory != NULL && strncmp(path, directory, strlen(directory)) == 0;
}

static enum outcome await_turn(const char *path)
{
    char fault[32];
    if (!is_shared(path))
        return SUCCEEDS;
    for (read_fault(fault); strcmp(fault, "hang") == 0; read_fault(fault))
        usleep(20000);
    if (strncmp(fault, "slow ", 5) == 0)
        usleep(1000 * atoi(fault + 5));
    if (strcmp(fault, "lose") == 0)
        return LOSES_RESPONSE;
    return strcmp(fault, "fail") == 0 ? FAILS : SUCCEEDS;
}

static void await_delegation(const char *path)
{
    char fault[32];
    struct stat status;
    if (is_shared(path) && lstat(path, &status) == 0 && S_ISREG(status.st_mode))
        for (read_fault(fault); strcmp(fault, "held") == 0; read_fault(fault))
            usleep(20000);
}

#define NEXT(name) ((__typeof__(name) *)dlsym(RTLD_NEXT, #name))

#define ACCESS(name, failure, ...)                                                                 \
    return await_turn(path) == FAILS ? (errno = EIO, failure) : NEXT(name)(__VA_ARGS__)

#define CHANGE(name, ...)                                                                          \
    enum outcome outcome = await_turn(path);                                                       \
    int result = outcome == FAILS ? -1 : NEXT(name)(__VA_ARGS__);                                  \
    return outcome == SUCCEEDS ? result : (errno = EIO, -1)

int open64(const char *path, int flags, ...)
{
    va_list arguments;
    va_start(arguments, flags);
    mode_t mode = va_arg(arguments, mode_t);
    va_end(arguments);
    ACCESS(open64, -1, path, flags, mode);
}

DIR *opendir(const char *path) { ACCESS(opendir, NULL, path); }
int stat64(const char *path, struct stat64 *status) { ACCESS(stat64, -1, path, status); }
int mkdir(const char *path, mode_t mode) { ACCESS(mkdir, -1, path, mode); }
int unlink(const char *path) { await_delegation(path); ACCESS(unlink, -1, path); }
int link(const char *from, const char *path) { CHANGE(link, from, path); }
int rename(const char *from, const char *path) { await_delegation(from); CHANGE(rename, from, path); }
