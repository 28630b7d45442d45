/* Lets a test step through the syncs of a process. Once SYNC_GATE names two file descriptors, as in
 * "4 5", each fsync and fdatasync writes a byte to the first and waits for a byte on the second. */
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

int fsync(int file)
{
    const char *gate = getenv("SYNC_GATE");
    int entered, released;
    char byte = 0;
    (void)file;
    if (gate == NULL || sscanf(gate, "%d %d", &entered, &released) != 2)
        return 0;
    return write(entered, &byte, 1) == 1 && read(released, &byte, 1) == 1 ? 0 : -1;
}

int fdatasync(int file)
{
    return fsync(file);
}
