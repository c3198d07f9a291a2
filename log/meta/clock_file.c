/* Encodes and decodes the file `clock`. In it, a node saves its estimate of Unix time, so that it
 * can detect a wrong system clock after a restart. The file also holds the highest Lamport
 * timestamp that a client may send. clock_file.h describes the fields. */
#include "log/meta/clock_file.h"
#include "base/clock.h"

static const struct checked_format format = { "QUIPUCK1", "clock file", 1 };

void clock_file_encode(const struct clock_file *c, uint8_t out[CLOCK_FILE_SIZE])
{
	checked_encode(&format, out, CLOCK_FILE_SIZE, c, sizeof *c);
}

int clock_file_decode(struct clock_file *c, const uint8_t *p, size_t n, struct err *e)
{
	int rv = checked_decode(&format, bytes_of(p, n), CLOCK_FILE_SIZE, c, sizeof *c, e);

	if (!rv && c->reference_ms > CLOCK_UNIX_MAX_MS)
		c->reference_ms = 0;
	if (!rv && c->floor_ms > CLOCK_UNIX_MAX_MS)
		c->floor_ms = 0;
	return rv;
}
