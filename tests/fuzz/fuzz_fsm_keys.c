/* The key directory on two replicas with different stores, one of which loses its memory
 * now and then.  The input is a script of lists, publications, takes, devices that come
 * and go, sends, queries, and commands whose bytes are the script's own.  Held: both say
 * the same to everything, and no one-time key goes to two takes. */
#include "base/alloc.h"
#include "base/cursor.h"
#include "base/logf.h"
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
	struct entry *entry[ENTRIES_MAX + 1]; /* by index, from 1 */
	uint64_t last, time_ms;
	struct buf batch;
	unsigned n;
	struct keychain bob;
	uint8_t one[DEVICES][IDS_MAX], kem[DEVICES][IDS_MAX]; /* whose token */
	uint8_t takes[BATCH_MAX]; /* token of each command; 0: no take */
	uint32_t next;		  /* number of BOB's next device */
} *s;

/* ---- commands ---------------------------------------------------------------------- */

static void add(const struct cmd *c)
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

static void owned(uint8_t *owner, uint32_t id, uint8_t who)
{
	AN(id < IDS_MAX);
	AN(!owner[id] || owner[id] == who);
	owner[id] = who;
}

static void look_at_take(const struct result *r, uint8_t who)
{
	struct prekey_bundle b;
	struct keys_bundles all;
	struct err e;
	uint32_t i;

	if (r->status)
		return;
	AZ(keys_bundles_get(&all, r->records, r->records_len));
	for (i = 0; i < all.n; i++) {
		if (!all.devices[i].len)
			continue;
		AZ(prekey_bundle_decode(&b, all.devices[i].bytes, all.devices[i].len, &e));
		AN(b.device < DEVICES);
		if (b.has_one_time)
			owned(s->one[b.device], b.one_time.id, who);
		if (b.has_kem && b.kem.kind == PREKEY_ONE_TIME)
			owned(s->kem[b.device], b.kem.id, who);
	}
}

static void apply(void)
{
	struct buf b = BUF_INIT, said[2] = { BUF_INIT, BUF_INIT };
	struct entry *x;
	unsigned i, k, n;
	struct err e;

	if (!s->n || s->last == ENTRIES_MAX)
		goto out;
	buf_u8(&b, RAFT_GROUP_COMMAND);
	buf_u64(&b, s->time_ms);
	buf_varint(&b, s->n);
	buf_put(&b, s->batch.data, s->batch.len);
	x = entry_new(7, (uint32_t)b.len);
	memcpy(entry_payload(x), b.data, b.len);
	x->term = 1;
	x->index = ++s->last;
	s->entry[s->last] = x;
	for (k = 0; k < 2; k++) {
		AZ(fsm_driver_apply(&s->r[k].m, x, results, &n, &e));
		for (i = 0; i < n; i++) {
			result_encode(&said[k], &results[i]);
			if (s->takes[i])
				look_at_take(&results[i], s->takes[i]);
		}
	}
	AN(said[0].len == said[1].len);
	AZ(memcmp(said[0].data, said[1].data, said[0].len));
out:
	memset(s->takes, 0, sizeof s->takes);
	buf_clear(&s->batch);
	s->n = 0;
	buf_release(&b);
	buf_release(&said[0]);
	buf_release(&said[1]);
}

static void add_keys(uint64_t account, uint32_t device, const struct buf *b)
{
	add(&(struct cmd){ .type = CMD_KEYS,
			   .account = account,
			   .device = device,
			   .bytes = b->data,
			   .bytes_len = (uint32_t)b->len });
}

static void list(uint8_t a, struct buf *b)
{
	struct keychain was = s->bob;
	struct buf l = BUF_INIT;
	unsigned i;

	for (i = s->bob.n; i-- > 0;)
		if (a >> i & 1 && s->bob.n > 1)
			keychain_remove(&s->bob, s->bob.of[i].number);
	keychain_list(&s->bob, &l);
	if (a & 128)
		l.data[a % l.len] ^= 1;
	keys_list_put(b, l.data, l.len);
	add_keys(BOB, 1 + (a >> 6 & 1), b);
	if (a & 64) /* it may have been refused: another one of that epoch follows */
		s->bob = was;
	buf_release(&l);
}

static void publish(uint8_t a, uint8_t c, struct buf *b)
{
	uint32_t device = s->bob.of[a % s->bob.n].number;
	struct keys_publish p = { keychain_identity(&s->bob, device), NULL, 0 };
	struct buf keys = BUF_INIT;

	if (s->bob.one_id > IDS_MAX - 200)
		return;
	keychain_prekeys(&s->bob, device, c % 101, c % 7, &keys);
	p.prekeys = keys.data;
	p.prekeys_len = (uint32_t)keys.len;
	keys_publish_put(b, &p);
	add_keys(BOB, device, b);
	if (a & 64)
		add_keys(BOB, device, b);
	buf_release(&keys);
}

static void take(uint8_t a, uint8_t c, struct buf *b)
{
	struct keys_claim t = { .from = a & 1 ? ALICE : BOB,
				.from_device = 1 + (a >> 1 & 1),
				.suites = a & 4 ? 1 << 1 : 1 << 2 | 1 << 1 };

	c = c ? c : 1;
	t.token[0] = c;
	if (a & 8)
		t.devices[t.n++] = 1 + (a >> 4);
	if (a & 128) {
		t.per_requester = (struct keys_limit){ 1 + (a & 3), 500 };
		t.total = (struct keys_limit){ 4, 100 };
	}
	keys_claim_put(b, &t);
	if (s->n < BATCH_MAX)
		s->takes[s->n] = c;
	add_keys(BOB, t.from_device, b);
}

static void send(uint8_t a, uint8_t c)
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
	add(&x);
}

static void query(uint8_t a, struct cursor *c)
{
	struct query q = { .type = QUERY_KEYS, .account = 1 + (a & 1), .device = a >> 5 };
	struct buf out[2] = { BUF_INIT, BUF_INIT }, said[2] = { BUF_INIT, BUF_INIT };
	const uint8_t *p = cursor_bytes(c, a >> 1 & 15);
	struct result r;
	struct err e;
	unsigned k;

	if (!p)
		return;
	q.key_len = a >> 1 & 15;
	memcpy(q.key, p, q.key_len);
	for (k = 0; k < 2; k++) {
		memset(&r, 0, sizeof r);
		AZ(services_query_local(&s->r[k].m, &q, &r, &out[k], &e));
		result_encode(&said[k], &r);
	}
	AN(said[0].len == said[1].len);
	AZ(memcmp(said[0].data, said[1].data, said[0].len));
	for (k = 0; k < 2; k++) {
		buf_release(&out[k]);
		buf_release(&said[k]);
	}
}

static void step(struct cursor *c)
{
	uint8_t op = cursor_u8(c), a = cursor_u8(c), x = cursor_u8(c);
	struct buf b = BUF_INIT;
	const uint8_t *raw;

	switch (op % 10) {
	case 0:
	case 1:
		take(a, x, &b);
		break;
	case 2:
		publish(a, x, &b);
		break;
	case 3:
		list(a, &b);
		break;
	case 4:
		add(&(struct cmd){ .type = CMD_DEVICE_REMOVE, .account = BOB, .device = a & 15 });
		if (!(x & 1) || s->next == DEVICES || s->bob.n == DEVLIST_DEVICES_MAX)
			break;
		add(&(struct cmd){ .type = CMD_DEVICE_ADD, .account = BOB });
		keychain_add(&s->bob, s->next++, x & 2);
		break;
	case 5:
		s->time_ms += x * 10u;
		apply();
		break;
	case 6:
		apply();
		if (a & 2)
			replica_crash(&s->r[a & 1], true, s->entry, s->last);
		else
			replica_checkpoint(&s->r[a & 1], s->last, true);
		break;
	case 7:
		send(a, x);
		break;
	case 8:
		query(a, c);
		break;
	default:
		raw = cursor_bytes(c, x);
		if (raw)
			buf_put(&b, raw, x);
		if (b.len)
			add_keys(1 + (a & 1), a >> 1, &b);
	}
	buf_release(&b);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct cursor c = cursor_of(data, size);
	struct cmd erase = { .type = CMD_RETAIN, .account = BOB };
	struct buf b = BUF_INIT;
	unsigned i;

	log_set_sink(no_log, NULL);
	s = xcalloc(1, sizeof *s);
	s->time_ms = 1000;
	for (i = 0; i < 2; i++)
		replica_open(&s->r[i], i);
	keychain_init(&s->bob, BOB);
	for (i = 1; i <= 2; i++) {
		add(&(struct cmd){ .type = CMD_ACCOUNT_ADD, .account = i });
		add(&(struct cmd){ .type = CMD_DEVICE_ADD, .account = BOB });
		keychain_add(&s->bob, i, i == 1);
	}
	s->next = 3;
	list(0, &b);
	apply();
	for (i = 0; i < STEPS_MAX && cursor_left(&c); i++)
		step(&c);
	erase.retain.op = RETAIN_ERASE;
	add(&erase);
	apply();
	for (i = 0; i < 2; i++)
		replica_close(&s->r[i]);
	while (s->last)
		entry_unref(s->entry[s->last--]);
	buf_release(&s->batch);
	buf_release(&b);
	free(s);
	return 0;
}
