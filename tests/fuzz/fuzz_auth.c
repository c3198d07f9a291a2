/* Fuzzes the authentication service (services/auth/auth.h). The input drives a script of
 * commands on two replicas, one of which caches only a single row in order to expose stale row
 * pointers.
 *
 * Both replicas must return the same results, only active devices may have credentials, and a
 * refresh with the wrong token must remove the device. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/cursor.h"
#include "base/server/logf.h"
#include "consensus/fsm/fsm.h"
#include "consensus/raft/raft_group.h"
#include "services/account/account_fsm.h"
#include "services/auth/auth.h"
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
	AN(a->status == b->status);
	AN(a->len == b->len);
	AN(!a->len || !memcmp(a->data, b->data, a->len));
}

/* Builds the next command. Each field has few possible values, so that commands interact. */
static struct cmd next_command(struct cursor *in)
{
	uint8_t op = cursor_u8(in), ids = cursor_u8(in), fields = cursor_u8(in);
	uint8_t tag = 1 + (ids & 1), id = fields >> 6, x = fields & 3, y = fields >> 2 & 3;
	uint32_t device = ids >> 4 & 7, n = op >> 4 & 7, m = 1 + (op >> 7);
	uint64_t account = 1 + ids % ACCOUNTS;
	struct caller caller = { account, device, n == 7 ? DEVICE_LINKED_EPOCH : n };
	struct bytes text = bytes_of("abc", fields >> 4 & 3);

	switch (op % 16) {
	case 0:
		return op & 16 ? OP_CMD(device_remove, account, .device = device) :
				 OP_CMD(device_add, account);
	case 1:
		return OP_CMD(auth_store_code, { tag }, { id }, { y }, n, m);
	case 2:
		return OP_CMD(auth_check_code, { tag }, { id }, { y }, n);
	case 3:
		return OP_CMD(auth_claim_number, { tag }, { id }, n, { x }, m > 1);
	case 4:
		return OP_CMD(auth_release_number, { tag }, n);
	case 5:
		return OP_CMD(auth_register, account, { tag }, n, { x }, { y }, { x }, { y }, 1,
			      .offer_backup = false);
	case 6:
		return OP_CMD(auth_set_lock, caller, { id }, { y }, m - 1);
	case 7:
		return OP_CMD(auth_refresh, account, device, { x }, { y }, 1);
	case 8:
		return OP_CMD(auth_link_device, caller, { id }, { y }, { x }, 1, 0, m - 1);
	case 9:
		return OP_CMD(auth_create_link, { id }, text);
	case 10:
		return OP_CMD(auth_claim_link, { id }, n);
	case 11:
		return OP_CMD(auth_relay_link, { id }, n, (uint8_t)(m % AUTH_LINK_STEPS), text);
	case 12:
		return OP_CMD(auth_change_number, caller, { tag }, m, { 0 });
	case 13:
		return OP_CMD(auth_charge_lookups, caller, m);
	case 14:
		return OP_CMD(auth_set_discoverable, { tag }, n, m > 1, y, 1);
	}
	if (fields & 1)
		return OP_CMD(account_erase, .account = account);
	return OP_CMD(auth_count_signed, caller, y, m);
}

static void check_invariants(struct replica *r)
{
	uint64_t account;
	uint32_t device;

	for (account = 1; account <= ACCOUNTS; account++)
		for (device = 1; device < 8; device++)
			if (!READ(&r->m, auth_check_refresh, account, .device = device).status)
				AN(account_device_epoch(&r->m, account, device));
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct cursor in = cursor_of(data, size);
	struct replica *r;
	uint64_t index = 0, ms = 1000;
	unsigned i;

	log_set_sink(no_log, NULL);
	r = xcalloc(2, sizeof *r);
	for (i = 0; i < 2; i++)
		replica_open(&r[i], i);
	while (cursor_left(&in) >= 4 && index < STEPS_MAX) {
		struct cmd c = next_command(&in);
		const struct auth_refresh_request *refresh = REQUEST_OF(auth_refresh, &c);
		uint8_t delay = cursor_u8(&in);
		bool done;

		ms += delay < 200 ? delay : (uint64_t)delay * 1000000;
		if (!fsm_driver_validate(&c, NULL))
			continue;
		index++;
		for (i = 0; i < 2; i++)
			apply(&r[i], &c, index, ms);
		check_same_result(&r[0].results[0], &r[1].results[0]);
		/* Repeat a successful refresh with another successor, as a copy would. */
		if (refresh && !r->results[0].status &&
		    refresh->current_hash[0] != refresh->next_hash[0]) {
			struct auth_refresh_request theft = *refresh;

			theft.next_hash[1] ^= 0x80;
			c = encode_call(auth_refresh(&theft, NULL));
			index++;
			for (i = 0; i < 2; i++)
				apply(&r[i], &c, index, ms);
			AN(r[0].results[0].status == ST_TOKEN_USED);
			check_same_result(&r[0].results[0], &r[1].results[0]);
		}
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
