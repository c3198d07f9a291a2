/* Fuzzes the key directory on two replicas with different store settings (replica.h). The input
 * is a script of device lists, prekey publications and claims, device changes, sends, queries,
 * raw commands and crashes. Both replicas must return the same results, and no one-time prekey
 * may go to two different claims. */
#include "base/alloc.h"
#include "base/cursor.h"
#include "base/server/logf.h"
#include "consensus/raft/raft_group.h"
#include "services/keys/keys.h"
#include "tests/fuzz/replica.h"
#include "tests/lib/keychain.h"

#include <stdlib.h>
#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

enum {
	BOB = 1,
	ALICE = 2,
	BATCH_MAX = 64,
	ENTRIES_MAX = 200,
	STEPS_MAX = 300,
	IDS_MAX = 4000,
	DEVICES = 16
};

static struct script {
	struct replica r[2];
	struct entry *entry[ENTRIES_MAX + 1]; /* the log, indexed from 1 */
	uint64_t last, time_ms;
	struct buf batch;
	unsigned n;
	struct keychain bob;
	/* The token of the claim that received each one-time and KEM prekey, or 0. */
	uint8_t one[DEVICES][IDS_MAX], kem[DEVICES][IDS_MAX];
	uint8_t claim_tokens[BATCH_MAX]; /* claim token of each command in the batch, or 0 */
	uint32_t next;			 /* ID of Bob's next device */
} *s;

/* ---- commands ---------------------------------------------------------------------- */

static void add_command(const struct cmd *c)
{
	struct buf one = BUF_INIT;

	if (s->n == BATCH_MAX)
		return;
	cmd_encode(&one, c);
	memset(buf_extend(&s->batch, 16), (int)(s->last + s->n), 16);
	buf_lv(&s->batch, one.data, one.len);
	buf_release(&one);
	s->n++;
}

static void check_single_owner(uint8_t *owner, uint32_t id, uint8_t token)
{
	AN(id < IDS_MAX);
	AN(!owner[id] || owner[id] == token);
	owner[id] = token;
}

static void check_claim(const struct result *r, uint8_t token)
{
	struct prekey_bundle b;
	struct keys_bundle item;
	struct err e;

	if (r->status)
		return;
	for (struct bytes all = RESPONSE_OF(keys_claim, *r).bundles;
	     keys_bundle_next(&all, &item);) {
		if (!item.bundle.len)
			continue;
		AZ(prekey_bundle_decode(&b, item.bundle.data, item.bundle.len, &e));
		AN(b.device < DEVICES);
		if (b.has_one_time)
			check_single_owner(s->one[b.device], b.one_time.id, token);
		if (b.has_kem && b.kem.kind == PREKEY_ONE_TIME)
			check_single_owner(s->kem[b.device], b.kem.id, token);
	}
}

static void apply_batch(void)
{
	struct buf b = BUF_INIT, encoded[2] = { BUF_INIT, BUF_INIT };
	struct entry *x;
	unsigned i, k, n;
	struct err e;

	if (!s->n || s->last == ENTRIES_MAX)
		goto out;
	fsm_driver_begin_batch(&b, s->time_ms, s->n);
	buf_put(&b, s->batch.data, s->batch.len);
	x = entry_new(7, (uint32_t)b.len);
	memcpy(entry_payload(x), b.data, b.len);
	x->term = 1;
	x->index = ++s->last;
	s->entry[s->last] = x;
	for (k = 0; k < 2; k++) {
		AZ(fsm_driver_apply(&s->r[k].m, x, results, &n, &e));
		for (i = 0; i < n; i++) {
			result_encode(&encoded[k], &results[i]);
			if (s->claim_tokens[i])
				check_claim(&results[i], s->claim_tokens[i]);
		}
	}
	AN(encoded[0].len == encoded[1].len);
	AZ(memcmp(encoded[0].data, encoded[1].data, encoded[0].len));
out:
	memset(s->claim_tokens, 0, sizeof s->claim_tokens);
	buf_clear(&s->batch);
	s->n = 0;
	buf_release(&b);
	buf_release(&encoded[0]);
	buf_release(&encoded[1]);
}

static void add_keys(const struct buf *b)
{
	struct cmd c = { .type = CMD_OPERATION, .bytes = b->data, .bytes_len = (uint32_t)b->len };

	if (b->len && b->data[0] == CMD_OPERATION && fsm_driver_validate(&c, NULL))
		add_command(&c);
}

static void add_device_list(uint8_t a, struct buf *b)
{
	struct keychain saved = s->bob;
	struct buf l = BUF_INIT;
	unsigned i;

	for (i = s->bob.n; i-- > 0;)
		if (a >> i & 1 && s->bob.n > 1)
			keychain_remove(&s->bob, s->bob.devices[i].number);
	keychain_list(&s->bob, &l);
	if (a & 128)
		l.data[a % l.len] ^= 1;
	OP_CMD_IN(b, keys_store_list, BOB, 1 + (a >> 6 & 1), .list = buf_bytes(&l));
	add_keys(b);
	if (a & 64) /* the list may be rejected, so reuse its epoch for the next one */
		s->bob = saved;
	buf_release(&l);
}

static void add_publish(uint8_t a, uint8_t c, struct buf *b)
{
	uint32_t device = s->bob.devices[a % s->bob.n].number;
	struct buf keys = BUF_INIT;

	if (s->bob.one_id > IDS_MAX - 200)
		return;
	keychain_prekeys(&s->bob, device, c % 101, c % 7, &keys);
	OP_CMD_IN(b, keys_publish, BOB, device, { keychain_identity(&s->bob, device), 32 },
		  buf_bytes(&keys));
	add_keys(b);
	if (a & 64)
		add_keys(b);
	buf_release(&keys);
}

static void add_claim(uint8_t a, uint8_t c, struct buf *b)
{
	struct keys_claim_request t = { .account = BOB,
					.from = a & 1 ? ALICE : BOB,
					.from_device = 1 + (a >> 1 & 1),
					.suites = a & 4 ? 1 << 1 : 1 << 2 | 1 << 1 };

	c = c ? c : 1;
	t.token[0] = c;
	if (a & 8)
		t.devices[t.n_devices++] = 1 + (a >> 4);
	if (a & 128) {
		t.per_requester = (struct keys_limit){ 1 + (a & 3), 500 };
		t.total = (struct keys_limit){ 4, 100 };
	}
	operation_cmd(keys_claim(&t, NULL), b);
	if (s->n < BATCH_MAX)
		s->claim_tokens[s->n] = c;
	add_keys(b);
}

static void add_send(uint8_t a, uint8_t c)
{
	const uint8_t headers[] = { 1, 2, a & 7, 1, 0, a >> 3 & 7, 1, 0 };
	struct cmd x = { .type = CMD_SEND };

	x.send = (struct cmd_send){ .to = BOB,
				    .from = a & 64 ? BOB : ALICE,
				    .device = 1,
				    .cls = 1,
				    .seq = 1u + c,
				    .headers = headers,
				    .headers_len = a & 128 ? 4 : sizeof headers };
	x.send.mid[0] = c;
	add_command(&x);
}

static void check_query(uint8_t a, struct cursor *c)
{
	const uint8_t *p = cursor_bytes(c, a >> 1 & 15);
	uint64_t account = 1 + (a & 1);
	uint8_t kind = p && a & 30 ? p[0] : 0, x = p && a & 28 ? p[1] : 0, y = a >> 5;
	const struct cmd queries[] = {
		OP_CMD(keys_get_lists, account, x),
		OP_CMD(keys_get_bundles, account, x),
		OP_CMD(keys_get_counts, account, y),
		OP_CMD(keys_get_devices, account),
		OP_CMD(keys_log_prove, "account:0000000000000001", .from = x, .first = y),
		OP_CMD(keys_log_prove_consistency, x, y),
		OP_CMD(keys_log_entries, x),
		OP_CMD(keys_log_compare, "account:0000000000000001", .logged.versions = x,
		       .first = y),
	};
	struct buf encoded[2] = { BUF_INIT, BUF_INIT };

	for (unsigned k = 0; k < 2; k++) {
		struct result r = fsm_driver_read(&s->r[k].m, queries[kind % 8]);

		AN(r.status >= 0);
		result_encode(&encoded[k], &r);
	}
	AN(bytes_equal(buf_bytes(&encoded[0]), buf_bytes(&encoded[1])));
	buf_release(&encoded[0]);
	buf_release(&encoded[1]);
}

static void step(struct cursor *c)
{
	uint8_t op = cursor_u8(c), a = cursor_u8(c), x = cursor_u8(c);
	struct buf b = BUF_INIT;
	const uint8_t *raw;

	switch (op % 10) {
	case 0:
	case 1:
		add_claim(a, x, &b);
		break;
	case 2:
		add_publish(a, x, &b);
		break;
	case 3:
		add_device_list(a, &b);
		break;
	case 4:
		add_command((struct cmd[]){ OP_CMD(device_remove, BOB, .device = a & 15) });
		if (!(x & 1) || s->next == DEVICES || s->bob.n == DEVLIST_DEVICES_MAX)
			break;
		add_command((struct cmd[]){ OP_CMD(device_add, BOB) });
		keychain_add(&s->bob, s->next++);
		break;
	case 5:
		s->time_ms += x * 10u;
		apply_batch();
		break;
	case 6:
		apply_batch();
		if (a & 2)
			replica_crash(&s->r[a & 1], true, s->entry, s->last);
		else
			replica_checkpoint(&s->r[a & 1], s->last, true);
		break;
	case 7:
		add_send(a, x);
		break;
	case 8:
		check_query(a, c);
		break;
	default:
		raw = cursor_bytes(c, x);
		if (raw)
			buf_put(&b, raw, x);
		if (b.len)
			add_keys(&b);
	}
	buf_release(&b);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct cursor c = cursor_of(data, size);
	struct cmd erase;
	struct buf b = BUF_INIT;
	unsigned i;

	log_set_sink(no_log, NULL);
	s = xcalloc(1, sizeof *s);
	s->time_ms = 1000;
	for (i = 0; i < 2; i++)
		replica_open(&s->r[i], i);
	keychain_init(&s->bob, BOB);
	for (i = 1; i <= 2; i++) {
		add_command((struct cmd[]){ OP_CMD(account_add, i) });
		add_command((struct cmd[]){ OP_CMD(device_add, BOB) });
		keychain_add(&s->bob, i);
	}
	s->next = 3;
	add_device_list(0, &b);
	apply_batch();
	for (i = 0; i < STEPS_MAX && cursor_left(&c); i++)
		step(&c);
	erase = OP_CMD(account_erase, .account = BOB);
	add_command(&erase);
	apply_batch();
	for (i = 0; i < 2; i++)
		replica_close(&s->r[i]);
	while (s->last)
		entry_unref(s->entry[s->last--]);
	buf_release(&s->batch);
	buf_release(&b);
	free(s);
	return 0;
}
