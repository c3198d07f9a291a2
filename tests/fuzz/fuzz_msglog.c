/* Fuzzes everything that an auditor receives about the message log: checkpoints, signer sets,
 * attestations, trust files, verifier keys, signed cuts, heads, pages and entries. Each decoder
 * gets the same input. What a decoder accepts must survive a round trip, and nothing may verify
 * against a key or root of the test. */
#include "base/assert.h"
#include "base/proto/msglog.h"
#include "log/segment/frame.h"
#include "services/audit/audit.h"
#include "services/audit/cut.h"

#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void assert_prefix(struct buf *out, const uint8_t *data, size_t size)
{
	AN(out->len <= size && !memcmp(out->data, data, out->len));
	buf_clear(out);
}

static void fuzz_notes(struct buf *out, const uint8_t *data, size_t size)
{
	struct msglog_signers set = { .n = 1, .signer[0].node = 1 };
	struct msglog_trust trust, again;
	struct msglog_attestation a;
	struct msglog_checkpoint c;
	struct note_key key;

	if (!msglog_checkpoint_parse(&c, data, size, NULL)) {
		trust = (struct msglog_trust){ .quorum = 1 };
		set.id = c.id;
		AN(msglog_checkpoint_verify(&c, data, size, &trust, &set, NULL) == ERR_SIGNATURE);
	}
	if (!msglog_attestation_parse(&a, data, size, NULL)) {
		set.id = (struct msglog_id){ .epoch = 1, .shards = 2 };
		memset(set.id.cluster, 0xab, sizeof set.id.cluster);
		set.version = a.signers_version;
		memcpy(set.hash, a.note.root, SHA256_LEN);
		AN(msglog_attestation_verify(&a, &set, NULL) == ERR_SIGNATURE);
	}
	if (!msglog_signers_parse(&set, data, size, NULL)) {
		msglog_signers_put(out, &set);
		assert_prefix(out, data, size);
	}
	if (!note_key_parse(&key, (const char *)data, size, NULL)) {
		note_key_put(out, &key);
		assert_prefix(out, data, size);
	}
	if (!msglog_trust_parse(&trust, data, size, NULL)) {
		msglog_trust_put(out, &trust);
		AZ(msglog_trust_parse(&again, out->data, out->len, NULL));
		AZ(memcmp(again.pins, trust.pins, trust.shards * sizeof *trust.pins));
		msglog_trust_release(&again);
		msglog_trust_release(&trust);
		buf_clear(out);
	}
}

static void fuzz_cut(struct buf *out, const uint8_t *data, size_t size)
{
	static const uint8_t seed[32];
	struct audit_cut cut, again;
	struct sign_key key;

	if (audit_cut_parse(&cut, data, size, NULL, NULL))
		return;
	sign_key_from_seed(&key, seed);
	AN(audit_cut_parse(&again, data, size, key.public, NULL) == ERR_SIGNATURE);
	audit_cut_put(out, &cut, &key);
	AZ(audit_cut_parse(&again, out->data, out->len, key.public, NULL));
	AN(again.time_s == cut.time_s && again.n_shards == cut.n_shards);
	AZ(memcmp(again.shards, cut.shards, cut.n_shards * sizeof *cut.shards));
	audit_cut_release(&again);
	audit_cut_release(&cut);
	buf_clear(out);
}

static void fuzz_page(struct buf *out, struct audit_page *page)
{
	struct cursor before = page->records;
	struct record r;
	tlog_hash leaf;

	for (; audit_page_next(page, &r) == 1; before = page->records) {
		record_encode(out, &r);
		assert_prefix(out, before.p, cursor_left(&before));
		record_leaf_hash(&r, leaf);
		AZ(tlog_verify_range(&leaf, r.offset, 1, page->size, (tlog_hash){ 0 }, page->proof,
				     page->n_proof));
	}
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct buf out = BUF_INIT;
	struct audit_page page;
	struct audit_head head;
	struct record r;

	fuzz_notes(&out, data, size);
	fuzz_cut(&out, data, size);
	if (!audit_page_get(&page, data, size, NULL))
		fuzz_page(&out, &page);
	if (!audit_head_get(&head, data, size, NULL)) {
		audit_put_note(&out, head.signers);
		audit_put_note(&out, head.checkpoint);
		audit_put_note(&out, head.witnessed);
		assert_prefix(&out, data, size);
	}
	if (!record_get_entry(&r, data, size)) {
		record_put_entry(&out, &r);
		out.len -= SHA256_LEN; /* the hash of the fields that an entry hides */
		assert_prefix(&out, data, size);
	}
	buf_release(&out);
	return 0;
}
