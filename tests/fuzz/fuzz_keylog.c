/* Fuzzes the tree heads and proofs of the key transparency log, as a malicious server could send
 * them. A first byte of 'h' selects a tree head, and 'l' a label. Accepted input must survive a
 * round trip, and no proof may verify against a root that is made up. */
#include "base/assert.h"
#include "base/proto/keylog_proof.h"

#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void fuzz_tree_head(const uint8_t *data, size_t size)
{
	static const uint8_t seed[SIGN_SEED_LEN] = { 1 };
	struct keylog_head h, decoded;
	struct buf out = BUF_INIT;
	struct sign_key k;
	struct note note;

	sign_key_from_seed(&k, seed);
	if (note_parse(&note, data, size, NULL) ||
	    keylog_head_read(&h, &note, k.public, NULL) == ERR_FORMAT)
		return;
	/* Any well-formed tree head must verify once it is signed with the test key. */
	keylog_head_sign(&out, &h, NOTE_COSIGNATURE, &k);
	AZ(note_parse(&note, out.data, out.len, NULL));
	AZ(keylog_head_read(&decoded, &note, k.public, NULL));
	AN(decoded.size == h.size && decoded.epoch == h.epoch && decoded.time_s == h.time_s &&
	   !memcmp(decoded.root, h.root, sizeof h.root));
	buf_release(&out);
}

static void fuzz_label(const uint8_t *data, size_t size)
{
	char text[64] = "", again[KEYLOG_LABEL_SIZE];
	struct keylog_label label;

	memcpy(text, data, size < sizeof text ? size : sizeof text - 1);
	if (keylog_label_parse(&label, text))
		AZ(strcmp(keylog_label_text(&label, again), text));
}

/* The first byte selects the sizes, and with them the number of positions. */
static void fuzz_proof(const uint8_t *data, size_t size)
{
	const struct keylog_head head = { .size = 1u + data[0] % 8u };
	const struct keylog_query q = { .label = keylog_account_label(77), .first = data[0] / 64u };
	struct keylog_result result;
	struct err e = { 0 };

	AN(keylog_verify(&result, bytes_of(data + 1, size - 1), &q, &head, head.root, head.root,
			 &e) &&
	   e.msg[0]);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	if (size && data[0] == 'h')
		fuzz_tree_head(data + 1, size - 1);
	else if (size && data[0] == 'l')
		fuzz_label(data + 1, size - 1);
	else if (size)
		fuzz_proof(data, size);
	return 0;
}
