/* Encodes and decodes the file `clock`. In it, a node saves its estimate of Unix time, so that it
 * can detect a wrong system clock after a restart. The file also holds the highest Lamport
 * timestamp that a client may send. clock_file.h describes the fields. */
#include "log/meta/clock_file.h"
#include "base/bytes.h"
#include "base/clock.h"

enum { AT_REFERENCE = 16, AT_CEILING = 24, AT_FLOOR = 32 };
static const struct checked_format format = { "QUIPUCK1", "clock file", 1 };

void clock_file_encode(const struct clock_file *c, uint8_t out[CLOCK_FILE_SIZE])
{
	checked_header_init(&format, out, CLOCK_FILE_SIZE);
	put_u64(out + AT_REFERENCE, c->reference_ms);
	put_u64(out + AT_CEILING, c->ceiling);
	put_u64(out + AT_FLOOR, c->floor_ms);
	checked_header_finish(out, CLOCK_FILE_SIZE);
}

static uint64_t get_time(const uint8_t *p)
{
	return get_u64(p) <= CLOCK_UNIX_MAX_MS ? get_u64(p) : 0;
}

int clock_file_decode(struct clock_file *c, const uint8_t *p, size_t n, struct err *e)
{
	int rv = checked_header_verify(&format, p, n, CLOCK_FILE_SIZE, e);

	if (rv)
		return rv;
	c->reference_ms = get_time(p + AT_REFERENCE);
	c->ceiling = get_u64(p + AT_CEILING);
	c->floor_ms = get_time(p + AT_FLOOR);
	return 0;
}
