/* What surrounds the decoding of pictures: hashes, first bytes, and the call of
 * quipu-image, as a real process.  What that makes of pictures is told in
 * tests/scenario/test_image.py. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
/* after the headers that it needs */
#include <cmocka.h>

#include "media/image.h"
#include "media/command.h"
#include "tools/lib/blurhash.h"
#include "tools/lib/sniff.h"

#include <limits.h>
#include <signal.h>
#include <stdio.h>
#include <unistd.h>
#include <uv.h>

/* ---- blurhash ------------------------------------------------------------------------ */

static uint8_t pixel(unsigned formula, unsigned x, unsigned y, unsigned k)
{
	switch (formula) {
	case 0:
		return 255;
	case 1: /* slopes */
		return (uint8_t)(k == 0 ? x * 4 : k == 1 ? y * 4 : 128);
	case 2: /* noise */
		return (uint8_t)(x * 37 + y * 91 + k * 53 + x * y * 7);
	default: /* red beside blue */
		return x < 10 ? (k == 0) * 255 : (k == 2) * 255;
	}
}

/* Hashes of pictures that a formula makes, by the authors' own encoder in C (Debian's
 * python3-blurhash 1.1.4).  That of npm forgets the signs in field 2. */
static void the_same_hash_as_its_authors(void **state)
{
	static const struct {
		unsigned formula, width, height, nx, ny;
		const char *hash;
	} rows[] = {
		{ 0, 8, 8, 4, 3, "LfTSUA~qfQ~q~qt7fQt7fQfQfQfQ" },
		{ 1, 64, 48, 4, 3, "L#HKCj2Y$5Sgmsazjtf7g0fQfQfQ" },
		{ 1, 48, 64, 3, 4, "T#C[5QFvsUhpazfQgcfjfQi~a|fQ" },
		{ 2, 32, 20, 4, 3, "L7HCDv.7S~x[}_jGSiwOP3S~WGj1" },
		{ 3, 20, 5, 4, 3, "L~LjfL|TwtJr,e$1n~WsfQfQfQfQ" },
		{ 3, 20, 5, 1, 1, "00LjfL" },
		{ 2, 64, 64, 9, 9,
		  "|2HoE{^lbh%fOJ}Us~=~Iv%{OsR~S$Opw}NrnOwh9cL0vx%Jn3GaES$RwH?0s.wyk8nUV[xo"
		  "Set0+*+HKiEmTxz;$yKwC4^-osnCScR;ngViw0OrRXG?vf$+n4Tvvooya0.6KiSteua0Iwoz"
		  "R?wGp7#QXpK3o|rFW9XlO," },
		{ 3, 20, 1, 9, 1, "8~LjfL|TwtJrfQ$2wtWufQ" },
	};
	uint8_t rgb[64 * 64 * 3], *p;
	char out[BLURHASH_MAX];
	unsigned i, x, y, k;

	(void)state;
	for (i = 0; i < sizeof rows / sizeof rows[0]; i++) {
		p = rgb;
		for (y = 0; y < rows[i].height; y++)
			for (x = 0; x < rows[i].width; x++)
				for (k = 0; k < 3; k++)
					*p++ = pixel(rows[i].formula, x, y, k);
		blurhash(out, rgb, rows[i].width, rows[i].height, rows[i].nx, rows[i].ny);
		assert_string_equal(out, rows[i].hash);
	}
}

/* ---- first bytes ------------------------------------------------------------------------ */

#define BYTES(text) text, sizeof text - 1

static void kinds_by_their_first_bytes(void **state)
{
	static const struct {
		const char *bytes;
		size_t n;
		const char *type;
	} rows[] = {
		{ BYTES("\xff\xd8\xff\xe1"), "image/jpeg" },
		{ BYTES("\xff\xd8"), "application/octet-stream" },
		{ BYTES("\x89PNG\r\n\x1a\n"), "image/png" },
		{ BYTES("\x89PNG\n\x1a\n"), "application/octet-stream" },
		{ BYTES("RIFF\0\0\0\0WEBPVP8X"), "image/webp" },
		{ BYTES("RIFF\0\0\0\0WAVEfmt "), "application/octet-stream" },
		{ BYTES("\0\0\0\x18"
			"ftypmif1\0\0\0\0miafavif"),
		  "image/avif" },
		{ BYTES("\0\0\0\x18"
			"ftypheic\0\0\0\0mif1heic"),
		  "image/heic" },
		/* A brand behind the box is none of it. */
		{ BYTES("\0\0\0\x14"
			"ftypisom\0\0\0\0mp41avif"),
		  "video/mp4" },
		{ BYTES("\xef\xbb\xbf \n<!-- <html> --><SVG>"), "text/html" },
		{ BYTES("<?xml version='1.0'?><svg>"), "image/svg+xml" },
		{ BYTES("<?xml version='1.0'?><a/>"), "text/xml" },
		{ BYTES(" <"), "text/xml" },
		{ BYTES("%PDF-1.7"), "application/pdf" },
		{ BYTES(""), "application/octet-stream" },
	};
	size_t i;

	(void)state;
	for (i = 0; i < sizeof rows / sizeof rows[0]; i++)
		assert_string_equal(sniff(rows[i].bytes, rows[i].n), rows[i].type);
	assert_true(sniff_same("image/JPG", "image/jpeg"));
	assert_true(sniff_same("image/png;a=b", "image/png"));
	assert_true(sniff_same("image/heif", "image/avif"));
	assert_false(sniff_same("image/jpe", "image/jpeg"));
	assert_false(sniff_same("image/jpeg2", "image/jpeg"));
	assert_false(sniff_same("", "image/jpeg"));
}

/* ---- ids ------------------------------------------------------------------------------------ */

/* Only what a gateway made anew is ever shown to everybody. */
static void ids_say_what_is_shown(void **state)
{
	uint8_t id[MEDIA_ID];
	unsigned i;

	(void)state;
	for (i = 0; i < 50; i++) {
		media_id_generate(id, 0x4f0c9a1be2d37715 + i, &rand_real);
		assert_false(media_id_is_public(id));
		media_id_set_public(id);
		assert_true(media_id_is_public(id) &&
			    media_id_matches_slot(id, 0x4f0c9a1be2d37715 + i));
	}
}

/* An upload that is begun again is found by what both requests have. */
static void ids_follow_from_key_and_bytes(void **state)
{
	const uint64_t owner = 0x4f0c9a1be2d37715;
	uint8_t digest[SHA256_LEN] = { 1 }, id[5][MEDIA_ID];
	unsigned i, k;

	(void)state;
	media_id_derive(id[0], owner, "key", digest);
	media_id_derive(id[1], owner, "key", digest);
	assert_memory_equal(id[0], id[1], MEDIA_ID);
	assert_true(media_id_matches_slot(id[0], owner) && !media_id_is_public(id[0]));
	media_id_derive(id[1], owner, "key2", digest);
	media_id_derive(id[2], owner + 1, "key", digest);
	media_id_derive(id[3], owner, "", digest);
	digest[0]++;
	media_id_derive(id[4], owner, "key", digest);
	for (i = 0; i < 5; i++)
		for (k = 0; k < i; k++)
			assert_memory_not_equal(id[i], id[k], MEDIA_ID);
}

/* ---- the program -------------------------------------------------------------------------- */

struct job {
	struct image_job p;
	unsigned ended;
	int status;
	char why[ERR_MSG_MAX], made[32], hash[65];
	uint32_t width;
	size_t len, small_len;
	uint8_t first[4];
};

static uv_loop_t loop;
static char path[PATH_MAX];

/* In the folder above this program's. */
static bool found(void)
{
	ssize_t n = readlink("/proc/self/exe", path, sizeof path - 32);
	char *at;

	path[n > 0 ? n : 0] = 0;
	at = strstr(path, "/tests/unit/");
	if (!at)
		return false;
	snprintf(at, 32, "/quipu-image");
	return access(path, X_OK) == 0;
}

static void on_end(struct image_job *p, int status, const struct err *e)
{
	struct job *j = p->arg;

	j->ended++;
	j->status = status;
	snprintf(j->why, sizeof j->why, "%s", status ? e->msg : "");
	if (status)
		return;
	memcpy(j->made, p->output_type, sizeof j->made);
	memcpy(j->hash, p->blurhash, sizeof j->hash);
	j->width = p->width;
	j->len = p->len;
	j->small_len = p->thumbnail_len;
	memcpy(j->first, p->bytes, 4);
}

static void run(struct child_pool *cs, struct job *j, const void *in, size_t n)
{
	j->p.fd = -1;
	j->p.in = in;
	j->p.in_len = n;
	j->p.done = on_end;
	j->p.arg = j;
	if (!j->p.program)
		j->p.program = path;
	assert_int_equal(image_job_start(cs, &j->p), 0);
	while (!j->ended)
		uv_run(&loop, UV_RUN_ONCE);
}

/* 2 x 1 pixels, red and blue. */
static const char gif[] = "GIF89a\2\0\1\0\x80\0\0\xff\0\0\0\0\xff,\0\0\0\0\2\0\1\0\0\2\2D\n\0;";

static void a_picture_is_made_anew(void **state)
{
	struct child_pool *cs;
	struct job good = { .p = { .thumb = true,
				   .format = "png",
				   .type = "image/gif",
				   .edge = 1,
				   .still = true,
				   .require_sandbox = true } };
	struct job lie = { .p.type = "image/png" }, broken = { 0 }, none = { 0 };
	struct job foreign = { .p.program = "/bin/echo" };

	(void)state;
	if (!found())
		skip();
	assert_int_equal(uv_loop_init(&loop), 0);
	cs = child_pool_open(&loop, IMAGE_CONCURRENCY);
	run(cs, &good, gif, sizeof gif - 1);
	assert_string_equal(good.why, "");
	assert_string_equal(good.made, "image/png");
	assert_memory_equal(good.first, "\x89PNG", 4);
	assert_int_equal(good.width, 1);
	assert_int_equal(strlen(good.hash), 28);
	assert_in_range(good.small_len, 20, IMAGE_THUMBNAIL_MAX);
	run(cs, &lie, gif, sizeof gif - 1);
	assert_int_equal(lie.status, ERR_INVALID);
	assert_string_equal(lie.why, "it says image/png and is image/gif");
	run(cs, &broken, gif, 12);
	assert_int_equal(broken.status, ERR_FORMAT);
	/* One that was taken over may say anything. */
	run(cs, &foreign, gif, sizeof gif - 1);
	assert_int_equal(foreign.status, ERR_CORRUPT);
	none.p.program = "/no/such/program";
	run(cs, &none, gif, sizeof gif - 1);
	assert_int_equal(none.status, ERR_NOT_FOUND);
	child_pool_close(cs);
	uv_run(&loop, UV_RUN_DEFAULT);
	assert_int_equal(uv_loop_close(&loop), 0);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(the_same_hash_as_its_authors),
		cmocka_unit_test(kinds_by_their_first_bytes),
		cmocka_unit_test(ids_say_what_is_shown),
		cmocka_unit_test(ids_follow_from_key_and_bytes),
		cmocka_unit_test(a_picture_is_made_anew),
	};

	signal(SIGPIPE, SIG_IGN);
	return cmocka_run_group_tests(tests, NULL, NULL);
}
