/* Fuzzes the tree heads and proofs of the key transparency log, as a malicious server could send
 * them. A first byte of 'h' selects a tree head. Accepted input must survive a round trip, and a
 * forged consistency proof must not verify. */
#include "base/assert.h"
#include "base/proto/keylog.h"

#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void fuzz_tree_head(const uint8_t *data, size_t size)
{
	static const uint8_t seed[SIGN_SEED_LEN] = { 1 };
	struct keylog_head h, decoded;
	struct buf out = BUF_INIT;
	struct sign_key k;
	struct err e = { 0 };
	int rv;

	sign_key_from_seed(&k, seed);
	rv = keylog_head_verify(&h, data, size, k.public, &e);
	AN(rv == 0 || ((rv == ERR_FORMAT || rv == ERR_SIGNATURE) && e.msg[0]));
	if (rv == ERR_FORMAT)
		return;
	AN(h.shard < h.shards && h.size <= TLOG_SIZE_MAX);
	/* Any well-formed tree head must verify once it is signed with the test key. */
	keylog_head_sign(&out, &h, &k);
	AZ(keylog_head_verify(&decoded, out.data, out.len, k.public, &e));
	AN(decoded.size == h.size && decoded.shard == h.shard && decoded.shards == h.shards &&
	   decoded.time_s == h.time_s && !memcmp(decoded.root, h.root, sizeof h.root));
	buf_release(&out);
}

static void fuzz_proof(const uint8_t *data, size_t size)
{
	struct keylog_head now = { .shards = 1 }, known = { .shards = 1, .size = 1 };
	struct keylog_proof p;
	struct keymap_leaf leaf;
	struct buf out = BUF_INIT;
	struct err e = { 0 };

	if (keylog_consistency_get(&p, data, size, &e) == 0) {
		keylog_consistency_put(&out, &p);
		AN(out.len == size && !memcmp(out.data, data, size));
		buf_clear(&out);
	}
	if (keylog_proof_get(&p, data, size, &e) == 0) {
		keylog_proof_put(&out, &p);
		AN(out.len == size && !memcmp(out.data, data, size));
		now.size = p.size;
		memcpy(now.root, p.root, sizeof now.root);
		/* This may succeed, because the root comes from the input itself. */
		keylog_proof_verify(&p, &now, NULL, 77, &leaf, &e);
		/* No proof can show that the log extends a tree whose root is all zeros. */
		AN(keylog_proof_verify(&p, &now, &known, 77, &leaf, &e) == ERR_SIGNATURE);
	}
	buf_release(&out);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	if (size && data[0] == 'h')
		fuzz_tree_head(data + 1, size - 1);
	else if (size)
		fuzz_proof(data + 1, size - 1);
	return 0;
}
