/* Runs a node's event loop one iteration at a time, in virtual time (tests/benchmarks/counts).
 *
 * After lockstep_join, the calling thread waits for its turn before each poll. A turn is a byte on
 * a socket, which the thread returns when it polls again. A byte other than 0 is a signal to raise.
 * Each turn advances the thread's clocks by a fixed time, and a sync of the log takes one turn.
 *
 * The shim uses only system calls that a node does not use, so that a count can leave them out.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <linux/aio_abi.h>
#include <poll.h>
#include <signal.h>
#include <stdarg.h>
#include <sys/epoll.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

#define SECOND_NS 1000000000LL
#define ORIGINAL(name) \
    static __typeof__(name) *original; \
    if (!original) original = dlsym(RTLD_NEXT, #name)

static __thread int scheduler = -1;
static long long joined_at_ns[CLOCK_BOOTTIME + 1], elapsed_ns, turn_ns;

void lockstep_join(int socket, int turns_per_second) {
    for (clockid_t clock = 0; clock <= CLOCK_BOOTTIME; clock++) {
        struct timespec now;
        clock_gettime(clock, &now);
        joined_at_ns[clock] = now.tv_sec * SECOND_NS + now.tv_nsec;
    }
    turn_ns = SECOND_NS / turns_per_second;
    scheduler = socket;
}

int clock_gettime(clockid_t clock, struct timespec *now) {
    ORIGINAL(clock_gettime);
    int result = original(clock, now); /* for a CPU clock, this is a system call that must count */
    if (scheduler >= 0 && clock >= 0 && clock <= CLOCK_BOOTTIME) {
        long long ns = joined_at_ns[clock] + elapsed_ns;
        *now = (struct timespec){ns / SECOND_NS, ns % SECOND_NS};
    }
    return result;
}

static int is_readable(int file, const struct timespec *timeout) {
    return TEMP_FAILURE_RETRY(ppoll(&(struct pollfd){file, POLLIN}, 1, timeout, NULL)) > 0;
}

/* Ends this turn and waits for the next one. Returns the signal that it raised, or 0. */
static int next_turn(void) {
    char signal_number = 0;
    struct iovec byte = {&signal_number, 1};
    pwritev2(scheduler, &byte, 1, -1, 0);
    if (TEMP_FAILURE_RETRY(preadv2(scheduler, &byte, 1, -1, 0)) != 1) _exit(1);
    elapsed_ns += turn_ns;
    if (signal_number) raise(signal_number);
    return signal_number;
}

int epoll_wait(int file, struct epoll_event *events, int size, int timeout_ms) {
    ORIGINAL(epoll_wait);
    if (scheduler < 0) return original(file, events, size, timeout_ms);
    long long deadline_ns = elapsed_ns + timeout_ms * 1000000LL;
    while (!next_turn() && elapsed_ns < deadline_ns && !is_readable(file, &(struct timespec){0})) {
    }
    return original(file, events, size, 0);
}

long syscall(long number, ...) {
    ORIGINAL(syscall);
    long a[6];
    va_list arguments;
    va_start(arguments, number);
    for (int i = 0; i < 6; i++) a[i] = va_arg(arguments, long);
    va_end(arguments);
    long result = original(number, a[0], a[1], a[2], a[3], a[4], a[5]);
    if (scheduler >= 0 && number == SYS_io_submit && result > 0) {
        is_readable((*(struct iocb **)a[2])->aio_resfd, NULL);
    }
    return result;
}
