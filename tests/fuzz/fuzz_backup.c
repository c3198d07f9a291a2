/* Fuzzes the reader of backup files. Whatever it accepts must hold the one block of the seed
 * files, since the fuzzer cannot forge another. */
#include "base/assert.h"
#include "tests/lib/memory_file.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

/* Argon2id would take seconds with a cost that the fuzzer has raised. */
static bool is_expensive(const uint8_t *data, size_t size)
{
	struct cursor c = cursor_of(data, size);

	cursor_bytes(&c, 16);
	cbor_expect(&c, CBOR_MAP);
	cbor_uint_at(&c, 1, UINT64_MAX);
	cbor_uint_at(&c, 2, UINT64_MAX);
	return cbor_uint_at(&c, 3, key_wrap_sensitive.memory_kib) > 64;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	static const char expected[] = "\1\5Hello\1\5Hello";
	static struct buf records;
	struct buf bytes = { (uint8_t *)(uintptr_t)data, size, size };
	const struct export_file file = memory_file(&bytes);
	struct export_stream s = { .file = &file };
	unsigned blocks = 0;
	bool end = false;

	if (is_expensive(data, size))
		return 0;
	prim_init();
	if (export_stream_open(&s, bytes_text("correct horse"), NULL) == 0)
		for (; export_stream_next(&s, &records, &end, NULL) == 0 && !end; blocks++)
			AN(records.len == sizeof expected - 1 &&
			   memcmp(records.data, expected, records.len) == 0);
	AN(!end || blocks == 1);
	export_stream_release(&s);
	return 0;
}
