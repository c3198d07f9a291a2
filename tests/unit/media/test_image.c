/* Tests the support code for images: BlurHash, content type sniffing, object IDs, and running
 * quipu-image as a child process. tests/scenario/media/test_image.py tests the conversion. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
/* cmocka.h must follow the standard headers. */
#include <cmocka.h>

#include "base/codec/sniff.h"
#include "base/media/image_job.h"
#include "media/metadata/command.h"
#include "tools/quipu-image/blurhash.h"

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
	case 1: /* gradients */
		return (uint8_t)(k == 0 ? x * 4 : k == 1 ? y * 4 : 128);
	case 2: /* noise */
		return (uint8_t)(x * 37 + y * 91 + k * 53 + x * y * 7);
	default: /* red beside blue */
		return x < 10 ? (k == 0) * 255 : (k == 2) * 255;
	}
}

/* The expected hashes come from the reference C encoder (Debian's python3-blurhash 1.1.4). The npm
 * encoder differs, because it mishandles negative values in the second field (maximum AC). */
static void blurhash_matches_reference_encoder(void **state)
{
	static const struct {
		unsigned formula, width, height, nx, ny;
		const char *hash;
	} cases[] = {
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
	for (i = 0; i < sizeof cases / sizeof cases[0]; i++) {
		p = rgb;
		for (y = 0; y < cases[i].height; y++)
			for (x = 0; x < cases[i].width; x++)
				for (k = 0; k < 3; k++)
					*p++ = pixel(cases[i].formula, x, y, k);
		blurhash(out, rgb, cases[i].width, cases[i].height, cases[i].nx, cases[i].ny);
		assert_string_equal(out, cases[i].hash);
	}
}

/* ---- content type sniffing -------------------------------------------------------------- */

#define BYTES(text) text, sizeof text - 1

static void content_type_is_sniffed_from_leading_bytes(void **state)
{
	static const struct {
		const char *bytes;
		size_t n;
		const char *type;
	} cases[] = {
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
		/* A brand after the end of the ftyp box is ignored. */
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
	for (i = 0; i < sizeof cases / sizeof cases[0]; i++)
		assert_string_equal(sniff(cases[i].bytes, cases[i].n), cases[i].type);
	assert_true(sniff_same("image/JPG", "image/jpeg"));
	assert_true(sniff_same("image/png;a=b", "image/png"));
	assert_true(sniff_same("image/heif", "image/avif"));
	assert_false(sniff_same("image/jpe", "image/jpeg"));
	assert_false(sniff_same("image/jpeg2", "image/jpeg"));
	assert_false(sniff_same("", "image/jpeg"));
}

/* ---- object IDs ----------------------------------------------------------------------------- */

/* Only images that a gateway has sanitized may be public, so a new ID must never have the flag. */
static void ids_are_private_unless_marked_public(void **state)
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

/* A retried upload gets the same ID, derived from the owner, idempotency key and content digest. */
static void derived_id_depends_on_owner_key_and_digest(void **state)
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

/* ---- the quipu-image process -------------------------------------------------------------- */

struct job {
	struct image_job p;
	unsigned completions;
	int status;
	char error[ERR_MSG_MAX], output_type[32], hash[65];
	uint32_t width;
	size_t len, thumbnail_len;
	uint8_t magic[4];
};

static uv_loop_t loop;
static char program_path[PATH_MAX];

/* Stores the path of quipu-image in this test's build directory. Returns false if it is missing. */
static bool find_image_program(void)
{
	ssize_t n = readlink("/proc/self/exe", program_path, sizeof program_path - 32);
	char *at;

	program_path[n > 0 ? n : 0] = 0;
	at = strstr(program_path, "/tests/unit/");
	if (!at)
		return false;
	snprintf(at, 32, "/quipu-image");
	return access(program_path, X_OK) == 0;
}

static void on_done(struct image_job *p, int status, const struct err *e)
{
	struct job *j = p->arg;

	j->completions++;
	j->status = status;
	snprintf(j->error, sizeof j->error, "%s", status ? e->msg : "");
	if (status)
		return;
	memcpy(j->output_type, p->output_type, sizeof j->output_type);
	memcpy(j->hash, p->blurhash, sizeof j->hash);
	j->width = p->width;
	j->len = p->len;
	j->thumbnail_len = p->thumbnail_len;
	memcpy(j->magic, p->bytes, 4);
}

static void run_job(struct child_pool *pool, struct job *j, const void *in, size_t n)
{
	j->p.fd = -1;
	j->p.in = in;
	j->p.in_len = n;
	j->p.done = on_done;
	j->p.arg = j;
	if (!j->p.program)
		j->p.program = program_path;
	assert_int_equal(image_job_start(pool, &j->p), 0);
	while (!j->completions)
		uv_run(&loop, UV_RUN_ONCE);
}

/* 2 x 1 pixels, red and blue. */
static const char gif[] = "GIF89a\2\0\1\0\x80\0\0\xff\0\0\0\0\xff,\0\0\0\0\2\0\1\0\0\2\2D\n\0;";

static void image_is_transcoded_and_failures_are_reported(void **state)
{
	struct child_pool *pool;
	struct job good = { .p = { .thumb = true,
				   .format = "png",
				   .type = "image/gif",
				   .edge = 1,
				   .still = true,
				   .require_sandbox = true } };
	struct job wrong_type = { .p.type = "image/png" }, truncated = { 0 }, missing = { 0 };
	struct job bad_output = { .p.program = "/bin/echo" };

	(void)state;
	if (!find_image_program())
		skip();
	assert_int_equal(uv_loop_init(&loop), 0);
	pool = child_pool_open(&loop, IMAGE_CONCURRENCY);
	run_job(pool, &good, gif, sizeof gif - 1);
	assert_string_equal(good.error, "");
	assert_string_equal(good.output_type, "image/png");
	assert_memory_equal(good.magic, "\x89PNG", 4);
	assert_int_equal(good.width, 1);
	assert_int_equal(strlen(good.hash), 28);
	assert_in_range(good.thumbnail_len, 20, IMAGE_THUMBNAIL_MAX);
	run_job(pool, &wrong_type, gif, sizeof gif - 1);
	assert_int_equal(wrong_type.status, ERR_INVALID);
	assert_string_equal(wrong_type.error,
			    "the declared type is image/png, but the content is image/gif");
	run_job(pool, &truncated, gif, 12);
	assert_int_equal(truncated.status, ERR_FORMAT);
	/* A compromised converter can output anything, so invalid output must be rejected. */
	run_job(pool, &bad_output, gif, sizeof gif - 1);
	assert_int_equal(bad_output.status, ERR_CORRUPT);
	missing.p.program = "/no/such/program";
	run_job(pool, &missing, gif, sizeof gif - 1);
	assert_int_equal(missing.status, ERR_NOT_FOUND);
	child_pool_close(pool);
	uv_run(&loop, UV_RUN_DEFAULT);
	assert_int_equal(uv_loop_close(&loop), 0);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(blurhash_matches_reference_encoder),
		cmocka_unit_test(content_type_is_sniffed_from_leading_bytes),
		cmocka_unit_test(ids_are_private_unless_marked_public),
		cmocka_unit_test(derived_id_depends_on_owner_key_and_digest),
		cmocka_unit_test(image_is_transcoded_and_failures_are_reported),
	};

	signal(SIGPIPE, SIG_IGN);
	return cmocka_run_group_tests(tests, NULL, NULL);
}
