/* Encodes, parses and verifies the inclusion proof of one record of the message log. */
#include "base/proto/msglog_proof.h"
#include "base/codec/base64.h"

#include <inttypes.h>

#define PROOF_HEADER "c2sp.org/tlog-proof@v1\n"

void msglog_proof_put(struct buf *out, const struct msglog_proof *proof)
{
	buf_puts(out, PROOF_HEADER "extra ");
	base64_put(out, proof->entry.p, cursor_left(&proof->entry));
	buf_printf(out, "\nindex %" PRIu64 "\n", proof->index);
	for (unsigned i = 0; i < proof->n_hashes; i++) {
		base64_put(out, proof->hashes[i], SHA256_LEN);
		buf_u8(out, '\n');
	}
	buf_u8(out, '\n');
	buf_put(out, proof->checkpoint.p, cursor_left(&proof->checkpoint));
}

static int malformed(struct err *e, const char *cause)
{
	return err_set(e, ERR_FORMAT, "cannot parse the proof: %s", cause);
}

int msglog_proof_parse(struct msglog_proof *proof, struct buf *entry, const void *p, size_t n,
		       struct err *e)
{
	struct cursor in = cursor_of(p, n), line;

	if (n > MSGLOG_PROOF_MAX)
		return malformed(e, "it is too large");
	if (!note_skip(&in, PROOF_HEADER))
		return malformed(e, "the first line is not c2sp.org/tlog-proof@v1");
	buf_clear(entry);
	line = note_get_line(&in);
	if (in.bad || !note_skip(&line, "extra ") ||
	    !base64_get(entry, (const char *)line.p, cursor_left(&line)))
		return malformed(e, "the second line is not \"extra\" and a base64 log entry");
	proof->entry = cursor_of(entry->data, entry->len);
	if (!note_skip(&in, "index "))
		in.bad = true;
	proof->index = note_get_number(&in, TLOG_SIZE_MAX);
	if (in.bad || !note_skip(&in, "\n"))
		return malformed(e, "the third line is not \"index\" and a number");
	for (proof->n_hashes = 0; !note_skip(&in, "\n"); proof->n_hashes++) {
		if (proof->n_hashes == TLOG_PROOF_MAX)
			return malformed(e, "it has too many hashes");
		line = note_get_line(&in);
		note_get_base64(&line, proof->hashes[proof->n_hashes], SHA256_LEN);
		if (in.bad || line.bad)
			return malformed(e, "expected a base64 hash or an empty line");
	}
	proof->checkpoint = in;
	return 0;
}

int msglog_proof_verify_inclusion(const struct msglog_proof *proof, struct err *e)
{
	struct note note;
	tlog_hash leaf;
	int rv = note_parse(&note, proof->checkpoint.p, cursor_left(&proof->checkpoint), e);

	if (rv)
		return rv;
	tlog_leaf(proof->entry.p, cursor_left(&proof->entry), leaf);
	if (tlog_verify_inclusion(leaf, proof->index, note.size, note.root, proof->hashes,
				  proof->n_hashes))
		return 0;
	return err_set(e, ERR_SIGNATURE,
		       "the proof does not show its entry at offset %" PRIu64 " of %s",
		       proof->index, note.origin);
}
