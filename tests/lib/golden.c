/* Builds JSON test vectors and compares them with the golden files in tests/golden. */
#include "tests/lib/golden.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

json_t *golden_hex(const void *p, size_t n)
{
	static const char digits[] = "0123456789abcdef";
	const uint8_t *b = p;
	struct buf s = BUF_INIT;
	json_t *v;
	size_t i;

	for (i = 0; i < n; i++) {
		buf_u8(&s, (uint8_t)digits[b[i] >> 4]);
		buf_u8(&s, (uint8_t)digits[b[i] & 15]);
	}
	v = json_stringn(s.len ? (const char *)s.data : "", s.len);
	buf_release(&s);
	return v;
}

json_t *golden_id(uint64_t id)
{
	return json_sprintf("%016llx", (unsigned long long)id);
}

bool golden_bytes(struct buf *out, const json_t *hex)
{
	const char *s = json_string_value(hex);
	unsigned byte;
	int used;

	for (; s && *s; s += 2) {
		if (sscanf(s, "%2x%n", &byte, &used) != 1 || used != 2)
			return false;
		buf_u8(out, (uint8_t)byte);
	}
	return s;
}

/* Prints the path of each value that differs, which is easier to read than a diff of hex. */
static void print_differences(const char *at, const json_t *want, const json_t *got)
{
	char path[400];
	const char *key;
	json_t *v;
	size_t i;

	if (json_equal(want, got))
		return;
	if (json_is_object(want) && json_is_object(got)) {
		json_object_foreach((json_t *)got, key, v) {
			snprintf(path, sizeof path, "%s.%s", at, key);
			print_differences(path, json_object_get(want, key), v);
		}
	} else if (json_is_array(want) && json_is_array(got)) {
		json_array_foreach(got, i, v) {
			snprintf(path, sizeof path, "%s[%zu]", at, i);
			print_differences(path, json_array_get(want, i), v);
		}
	} else {
		fprintf(stderr, "%s differs\n", at);
	}
}

bool golden_matches(const char *path, json_t *actual)
{
	json_error_t e;
	json_t *want;
	bool same;

	if (getenv("QUIPU_GOLDEN"))
		json_dump_file(actual, path, JSON_INDENT(1));
	want = json_load_file(path, 0, &e);
	if (!want)
		fprintf(stderr, "%s: %s\n", path, e.text);
	same = want && json_equal(want, actual);
	if (want && !same)
		print_differences(path, want, actual);
	json_decref(want);
	json_decref(actual);
	return same;
}
