/* Fuzzes the decoder of quipu-audit's state file. An accepted file must re-encode to the same
 * bytes. The decoder receives the input whether or not it has a valid checksum line. */
#include "base/assert.h"
#include "tools/quipu-audit/reader/state.h"
#include "tools/quipu-audit/reader/state_file.h"

#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct audit_state state;
	struct buf text = BUF_INIT;
	struct err e = { 0 };

	buf_put(&text, data, size);
	if (!state_file_strip_checksum(&text, &e))
		size = text.len;
	buf_release(&text);
	e = (struct err){ 0 };
	if (audit_state_parse(&state, data, size, &e)) {
		AN(e.code == ERR_FORMAT && e.msg[0]);
		return 0;
	}
	audit_state_put(&text, &state);
	AN(text.len == size && !memcmp(text.data, data, size));
	audit_state_release(&state);
	buf_release(&text);
	return 0;
}
