/* Tests signed notes against signatures that other implementations have published. */
#include "base/crypto/note.h"

#include <setjmp.h>
#include <stdarg.h>
#include <string.h>
/* cmocka.h must follow the standard headers. */
#include <cmocka.h>

#define DASH "\xe2\x80\x94 "

static struct note_key parse_key(const char *text)
{
	struct note_key key;

	assert_int_equal(note_key_parse(&key, text, strlen(text), NULL), 0);
	return key;
}

/* The example of c2sp.org/signed-note. It is not a checkpoint, so note_parse() would reject it. */
static void signature_matches_the_specification(void **state)
{
	static const char text[] = "This is an example message.\n";
	static const char line[] = DASH
		"example.com/foo Uw2QOkn8srV1yJGh2VYRlL1Tnagv1YEq6TfXppzi2ON"
		"ncAlTgK7Ztg1ERYNZXsYjOBH3mFXmRKuwHjG1Yu72IneyaQM=\n";
	const struct note_key key =
		parse_key("example.com/foo+530d903a+AekyeRrm56hApGFkyQR4ZCbV54Id2LKaANYcrnKv3U2k");
	const struct note note = { .text = cursor_of(text, strlen(text)),
				   .signatures = cursor_of(line, strlen(line)) };

	(void)state;
	assert_int_equal(note_verify(&note, &key, NULL), 0);
}

/* The example of c2sp.org/tlog-cosignature has no public key. This is a checkpoint of a public
 * Certificate Transparency log, with the cosignature of a public witness. */
static void cosignature_of_a_public_witness_verifies(void **state)
{
	char text[] = "arche2025h1.staging.ct.transparency.dev\n"
		      "1432088532\n"
		      "U7WM79jrzyhGZ5/GUBTpM7NzwdyfFx61t3RovgcC4Ro=\n\n" DASH
		      "remora.n621.de 2net5wAAAABqEiEgPlfF3V06o0Y+fHM+J5J9s27wgxxcOVSpZ/2g/KSiXCg9"
		      "DEZI+aVCIobWX9sXTynk5XeU/zZ0WBxtqB0DrAWfBw==\n";
	const struct note_key key =
		parse_key("remora.n621.de+da77ade7+BOvN63jn/bLvkieywe8R6UYAtVtNbZpXh34x7onlmtw2");
	struct note note;
	uint64_t time_s;

	(void)state;
	assert_int_equal(note_parse(&note, text, strlen(text), NULL), 0);
	assert_int_equal(note.size, 1432088532);
	assert_int_equal(note_verify(&note, &key, &time_s), 0);
	assert_int_equal(time_s, 0x6a122120);
	text[0] = 'b';
	assert_int_equal(note_verify(&note, &key, &time_s), ERR_SIGNATURE);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(signature_matches_the_specification),
		cmocka_unit_test(cosignature_of_a_public_witness_verifies),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
