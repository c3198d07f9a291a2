/* Unlinked files in $TMPDIR, for bookkeeping that grows with the log. The functions return 0 or an
 * I/O error. */
#ifndef QUIPU_TOOLS_QUIPU_AUDIT_READER_SPILL_H
#define QUIPU_TOOLS_QUIPU_AUDIT_READER_SPILL_H

#include "base/err.h"

#include <stddef.h>
#include <stdint.h>

/* Creates an empty file. The caller closes *fd unless it is negative. */
int spill_open(int *fd, struct err *e);
/* Bytes beyond the end of the file read as zeros. */
int spill_read(int fd, void *p, size_t n, uint64_t position, struct err *e);
int spill_write(int fd, const void *p, size_t n, uint64_t position, struct err *e);

#endif
