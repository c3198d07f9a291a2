/* Fuzzes the parser of proof files. Accepted input must survive a round trip. */
#include "base/assert.h"
#include "base/proto/msglog_proof.h"

#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct buf entry = BUF_INIT, out = BUF_INIT;
	struct msglog_proof proof;
	struct err e = { 0 };
	int rv = msglog_proof_parse(&proof, &entry, data, size, &e);

	if (!rv) {
		msglog_proof_put(&out, &proof);
		AN(out.len == size && !memcmp(out.data, data, size));
		rv = msglog_proof_verify_inclusion(&proof, &e);
	}
	AN(rv == 0 || ((rv == ERR_FORMAT || rv == ERR_SIGNATURE) && e.msg[0]));
	buf_release(&entry);
	buf_release(&out);
	return 0;
}
