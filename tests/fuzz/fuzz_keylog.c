/* What a server says of its key log: heads and proofs have one spelling each, and no bytes
 * that the target can make pass for signed or proved. */
#include "base/assert.h"
#include "base/proto/keylog.h"

#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void head(const uint8_t *data, size_t size)
{
	static const uint8_t seed[SIGN_SEED_LEN] = { 1 };
	struct keylog_head h, again;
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
	/* Signed by us it is one, whatever stood there. */
	keylog_head_sign(&out, &h, &k);
	AZ(keylog_head_verify(&again, out.data, out.len, k.public, &e));
	AN(again.size == h.size && again.shard == h.shard && again.shards == h.shards &&
	   again.time_s == h.time_s && !memcmp(again.root, h.root, sizeof h.root));
	buf_release(&out);
}

static void proof(const uint8_t *data, size_t size)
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
		/* The roots are the input's own: it may say of itself what it likes. */
		keylog_proof_verify(&p, &now, NULL, 77, &leaf, &e);
		/* But nobody finds a log that begins with an entry of zeros' root. */
		AN(keylog_proof_verify(&p, &now, &known, 77, &leaf, &e) == ERR_SIGNATURE);
	}
	buf_release(&out);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	if (size && data[0] == 'h')
		head(data + 1, size - 1);
	else if (size)
		proof(data + 1, size - 1);
	return 0;
}
