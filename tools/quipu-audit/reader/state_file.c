/* Reads and writes the checksummed files in which quipu-audit remembers, between runs, how much of
 * a cluster's logs it has verified. */
#include "base/codec/hex.h"
#include "base/crypto/hash.h"
#include "tools/quipu-audit/reader/state_file.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#define CHECKSUM_LINE_LEN (sizeof "sha256 \n" - 1 + 2 * SHA256_LEN)

static void format_checksum(char line[CHECKSUM_LINE_LEN + 1], const void *p, size_t n)
{
	char hex[2 * SHA256_LEN + 1];
	uint8_t hash[SHA256_LEN];

	sha256(p, n, hash);
	snprintf(line, CHECKSUM_LINE_LEN + 1, "sha256 %s\n", hex_encode(hex, hash, sizeof hash));
}

int state_file_strip_checksum(struct buf *text, struct err *e)
{
	char line[CHECKSUM_LINE_LEN + 1];

	if (text->len > CHECKSUM_LINE_LEN) {
		text->len -= CHECKSUM_LINE_LEN;
		format_checksum(line, text->data, text->len);
		if (!memcmp(text->data + text->len, line, CHECKSUM_LINE_LEN))
			return 0;
	}
	return err_set(e, ERR_FORMAT,
		       "the checksum is missing or wrong, so it is damaged or not a state file");
}

bool state_file_exists(const char *path)
{
	return path && (!access(path, F_OK) || errno != ENOENT);
}

int state_file_read(const char *path, size_t max, struct buf *text, struct err *e)
{
	int rv = file_read_all(path, max + CHECKSUM_LINE_LEN, text, e);

	return rv ? rv : state_file_strip_checksum(text, e);
}

int state_file_write(const char *path, struct buf *text, struct err *e)
{
	char line[CHECKSUM_LINE_LEN + 1];

	format_checksum(line, text->data, text->len);
	buf_puts(text, line);
	return file_write_atomic(path, ".new", text->data, text->len, 0666, 0, e);
}
