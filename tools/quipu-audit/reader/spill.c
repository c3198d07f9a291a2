/* Creates, reads and writes the temporary files of quipu-audit. */
#include "tools/quipu-audit/reader/spill.h"
#include "base/alloc.h"
#include "base/os/file.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

#define SPILL_NAME "a temporary file"

int spill_open(int *fd, struct err *e)
{
	const char *dir = getenv("TMPDIR");
	char *path = xasprintf("%s/quipu-audit-XXXXXX", dir && *dir ? dir : "/tmp");
	int rv = 0;

	*fd = mkstemp(path);
	if (*fd < 0 || unlink(path))
		rv = err_errno(e, errno, "cannot create temporary file %s", path);
	/* A container may have no writable /tmp. */
	if (*fd < 0 && !(dir && *dir) && (*fd = memfd_create("quipu-audit", MFD_CLOEXEC)) >= 0)
		rv = 0;
	free(path);
	return rv;
}

int spill_read(int fd, void *p, size_t n, uint64_t position, struct err *e)
{
	memset(p, 0, n);
	if (pread(fd, p, n, (off_t)position) < 0)
		return err_errno(e, errno, "cannot read " SPILL_NAME);
	return 0;
}

int spill_write(int fd, const void *p, size_t n, uint64_t position, struct err *e)
{
	return file_pwrite_all(fd, p, n, &position, SPILL_NAME, e);
}
