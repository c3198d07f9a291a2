/* Fuzzes the account bundles of `quipu-audit report`, and the report that is derived from them.
 *
 * The harness trusts the signer sets in the input. It derives the events even if the verification
 * fails, because a dishonest majority can sign any record. */
#include "base/alloc.h"
#include "base/assert.h"
#include "tools/quipu-audit/person/answer.h"

#include <stdlib.h>
#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void trust_heads(struct msglog_trust *trust, const struct account_bundle *b)
{
	struct msglog_signers set;
	struct audit_head head;

	*trust = (struct msglog_trust){ .shards = b->n_shards,
					.quorum = 1,
					.pins = xcalloc(b->n_shards, sizeof *trust->pins) };
	memcpy(trust->cluster, b->cluster, sizeof trust->cluster);
	for (uint32_t i = 0; i < b->n_shards; i++) {
		trust->pins[i].version = 1;
		if (audit_head_get(&head, b->shards[i].head.data, b->shards[i].head.len, NULL) ||
		    msglog_signers_parse(&set, head.signers.p, cursor_left(&head.signers), NULL))
			continue;
		trust->pins[i].version = set.version;
		memcpy(trust->pins[i].hash, set.hash, sizeof set.hash);
	}
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct account_bundle b;
	struct msglog_trust trust;
	struct finding f;
	struct err e;
	json_t *report;
	char *text;

	if (account_bundle_get(&b, bytes_of(data, size), &e)) {
		account_bundle_release(&b);
		return 0;
	}
	trust_heads(&trust, &b);
	if (account_bundle_verify(&b, &trust, &f))
		AN(f.message[0]);
	report = json_object();
	answer_add_proof(report, &b, &trust, false, &f);
	answer_add_events(report, &b);
	AN(json_array_size(json_object_get(report, "timeline")) <= b.n_records);
	text = json_dumps(report, 0);
	AN(text);
	free(text);
	json_decref(report);
	msglog_trust_release(&trust);
	account_bundle_release(&b);
	return 0;
}
