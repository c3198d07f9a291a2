/* Protects a program that was started with a standard stream closed. */
#ifndef QUIPU_BASE_OS_STDFD_H
#define QUIPU_BASE_OS_STDFD_H

/* Opens /dev/null on each of the descriptors 0, 1 and 2 that is closed. Otherwise a data
 * file or socket would get that number and receive the program's output, and libuv would
 * abort when closing it. Call it first in main(). Exits with status 1 on failure. */
void stdfd_reserve(void);

#endif
