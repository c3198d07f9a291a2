/* Fuzzes the authentication service (services/account/auth.h). The input is first decoded as one
 * command, which must re-encode to the same bytes. It then drives a script of commands on two
 * replicas, one of which caches only a single row in order to expose stale row pointers.
 *
 * Both replicas must return the same results, only active devices may have credentials, and a
 * refresh with the wrong token must remove the device. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/cursor.h"
#include "base/server/logf.h"
#include "consensus/raft/raft_group.h"
#include "consensus/shard/fsm.h"
#include "services/account/auth.h"
#include "tests/lib/disk_sim.h"
#include "tests/lib/fsm_driver.h"
#include "tests/lib/kv_mem.h"

#include <stdlib.h>
#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

enum { ACCOUNTS = 2, STEPS_MAX = 300 };

struct replica {
	struct sim sim;
	struct disk_sim *disk;
	struct fsm m;
	struct record recs[FSM_RECORDS_MAX];
	struct result results[BATCH_COMMANDS_MAX];
	struct buf reply;
};

static void no_log(void *arg, const char *line)
{
	(void)arg;
	(void)line;
}

static void replica_open(struct replica *r, unsigned replica_index)
{
	struct store_config cfg = { .shard = 7,
				    .segment_bytes = 1 << 20,
				    .dirty_max_bytes = 1 << 20,
				    .cache.log = 1 << 16,
				    .cache.rows = replica_index ? 1 : 1 << 16 };
	struct err e;

	sim_init(&r->sim, replica_index);
	r->disk = disk_sim_new(&r->sim, 1, replica_index, &disk_sim_fast);
	AZ(store_open(&r->m.store, disk_sim_start(r->disk), &kv_mem, NULL, &cfg, &e));
	r->m.shard = 7;
	r->m.recs = r->recs;
	fsm_driver_init(&r->m);
	r->m.result_data = &r->reply;
}

static void run_until_idle(struct replica *r)
{
	int owner;

	while (sim_step(&r->sim, &owner))
		;
}

static void on_checkpoint(void *arg, int status, uint64_t index, uint64_t term, const struct err *e)
{
	(void)index;
	(void)term;
	(void)e;
	AZ(status);
	*(bool *)arg = true;
}

static void replica_close(struct replica *r)
{
	run_until_idle(r);
	disk_sim_kill(r->disk);
	store_close(r->m.store);
	run_until_idle(r);
	disk_sim_free(r->disk);
	sim_release(&r->sim);
	buf_release(&r->reply);
}

/* Applies a log entry that contains the single command `c`. */
static void apply(struct replica *r, const struct cmd *c, uint64_t index, uint64_t ms)
{
	struct buf b = BUF_INIT, encoded = BUF_INIT;
	struct entry *x;
	struct err e;
	unsigned n;

	fsm_driver_begin_batch(&b, ms, 1);
	memset(buf_extend(&b, 16), 1, 16);
	cmd_encode(&encoded, c);
	buf_lv(&b, encoded.data, encoded.len);
	x = entry_new(7, (uint32_t)b.len);
	memcpy(entry_payload(x), b.data, b.len);
	x->term = 1;
	x->index = index;
	if (fsm_driver_apply(&r->m, x, r->results, &n, &e))
		WRONG(e.msg);
	AN(n == 1);
	entry_unref(x);
	buf_release(&b);
	buf_release(&encoded);
}

static void check_same_result(const struct result *a, const struct result *b)
{
	AN(a->status == b->status && a->dup == b->dup && a->n == b->n);
	AN(a->device == b->device && a->epoch == b->epoch && a->stamp == b->stamp);
	AN(a->records_len == b->records_len);
	AN(!a->records_len || !memcmp(a->records, b->records, a->records_len));
}

static void check_round_trip(const uint8_t *p, size_t n)
{
	struct buf b = BUF_INIT;
	struct auth_cmd a;

	if (auth_decode(&a, p, n)) {
		auth_encode(&b, &a);
		AN(b.len == n && !memcmp(b.data, p, n));
	}
	buf_release(&b);
}

/* Builds the next command. Each field has few possible values, so that commands interact. */
static struct cmd next_command(struct cursor *in, struct auth_cmd *a, struct buf *bytes)
{
	static const uint8_t text[3] = "abc";
	struct cmd c = { .type = CMD_AUTH };
	uint8_t op = cursor_u8(in), ids = cursor_u8(in), fields = cursor_u8(in);

	memset(a, 0, sizeof *a);
	c.account = 1 + ids % ACCOUNTS;
	c.device = ids >> 4 & 7;
	if (op % 16 == 0 || (op % 16 == 15 && fields & 1)) {
		c.type = op & 16 ? CMD_DEVICE_REMOVE : CMD_DEVICE_ADD;
		if (op % 16 == 15) {
			c.type = CMD_RETAIN;
			c.retain.op = RETAIN_ERASE;
		}
		return c;
	}
	a->op = (enum auth_op)(op % 16);
	memset(a->tag, 1 + (ids & 1), 16);
	memset(a->id, fields >> 6 & 3, 16);
	memset(a->identity, fields & 3, 32);
	memset(a->key, fields >> 2 & 3, 32);
	memset(a->refresh, fields & 3, 32);
	memset(a->proof, fields >> 2 & 3, 32);
	a->n = op >> 4 & 7;
	a->m = 1 + (op >> 7);
	a->bytes = text;
	a->bytes_len = fields >> 4 & 3;
	memset(a->mask, fields & 3, 8);
	if (auth_is_number_op(a->op))
		c.account = auth_number_shard_key(a->tag);
	else if (a->op >= AUTH_LINK_REQUEST && a->op <= AUTH_LINK_RESPOND)
		c.account = auth_link_shard_key(a->id);
	auth_encode(bytes, a);
	c.bytes = bytes->data;
	c.bytes_len = (uint32_t)bytes->len;
	return c;
}

static struct result run_query(struct replica *r, struct buf *out, enum query_type type,
			       uint64_t account, uint32_t device)
{
	struct query q = { .type = type,
			   .account = account,
			   .device = device,
			   .key_len = type == QUERY_AUTH,
			   .key = { AUTH_QUERY_DEVICE } };
	struct result res;
	struct err e;

	if (services_query_local(&r->m, &q, &res, out, &e))
		WRONG(e.msg);
	return res;
}

static void check_invariants(struct replica *r)
{
	struct buf out = BUF_INIT;
	uint64_t account;
	uint32_t device;

	for (account = 1; account <= ACCOUNTS; account++)
		for (device = 1; device < 8; device++)
			if (!run_query(r, &out, QUERY_AUTH, account, device).status)
				AZ(run_query(r, &out, QUERY_ACCOUNT, account, device).status);
	buf_release(&out);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct cursor in = cursor_of(data, size);
	struct replica *r;
	uint64_t index = 0, ms = 1000;
	unsigned i;

	check_round_trip(data, size);
	log_set_sink(no_log, NULL);
	r = xcalloc(2, sizeof *r);
	for (i = 0; i < 2; i++)
		replica_open(&r[i], i);
	while (cursor_left(&in) >= 4 && index < STEPS_MAX) {
		struct buf bytes = BUF_INIT;
		struct auth_cmd a;
		struct cmd c = next_command(&in, &a, &bytes);
		uint8_t delay = cursor_u8(&in);
		bool done;

		ms += delay < 200 ? delay : (uint64_t)delay * 1000000;
		index++;
		for (i = 0; i < 2; i++)
			apply(&r[i], &c, index, ms);
		check_same_result(&r[0].results[0], &r[1].results[0]);
		/* Repeat a successful refresh with a wrong token, which counts as token theft. */
		if (c.type == CMD_AUTH && a.op == AUTH_REFRESH && !r->results[0].status &&
		    a.refresh[0] != a.proof[0]) {
			a.proof[0] ^= 0x80;
			buf_clear(&bytes);
			auth_encode(&bytes, &a);
			c.bytes = bytes.data;
			index++;
			for (i = 0; i < 2; i++)
				apply(&r[i], &c, index, ms);
			AN(r[0].results[0].status == ST_DEVICE_REMOVED);
			check_same_result(&r[0].results[0], &r[1].results[0]);
		}
		buf_release(&bytes);
		if (delay % 8 == 0) {
			done = false;
			if (!store_checkpoint(r[1].m.store, on_checkpoint, &done)) {
				run_until_idle(&r[1]);
				AN(done);
			}
		}
	}
	check_invariants(&r[0]);
	for (i = 0; i < 2; i++)
		replica_close(&r[i]);
	free(r);
	return 0;
}
