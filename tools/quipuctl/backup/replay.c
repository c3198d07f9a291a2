/* Drives the shards' state machines without Raft, during a restore (replay.h). The log files mix
 * the entries of all shards, so all stores are open at once, and share their caches. */
#include "tools/quipuctl/backup/replay.h"
#include "base/alloc.h"
#include "consensus/fsm/transfer.h"
#include "consensus/raft/raft_group.h"
#include "consensus/recovery/restore.h"
#include "log/store/files.h"
#include "services/account/fanout_queue.h"
#include "services/account/removal.h"
#include "services/dispatch/dispatch.h"
#include "tools/quipud/service_list.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>

struct replay {
	struct replay_config config;
	struct store_caches caches;
	struct record records[FSM_RECORDS_MAX];
	struct fsm_result results[BATCH_COMMANDS_MAX];
	struct buf result_data;
	uint32_t n_shards;
	struct fsm shards[]; /* `store` is NULL while a shard is closed */
};

/* Each store has several open files. */
static void raise_descriptor_limit(void)
{
	struct rlimit limit;

	if (getrlimit(RLIMIT_NOFILE, &limit))
		return;
	limit.rlim_cur = limit.rlim_max;
	setrlimit(RLIMIT_NOFILE, &limit);
}

int replay_open(struct replay **out, const struct replay_config *config, struct err *e)
{
	uint32_t n_shards = backup_point_shards(config->point);
	struct replay *r = xcalloc(1, sizeof *r + n_shards * sizeof *r->shards);
	struct store_config store = config->store;

	*out = r;
	r->config = *config;
	r->n_shards = n_shards;
	store_caches_init(&r->caches, &store.cache);
	store.shared = &r->caches;
	raise_descriptor_limit();
	for (store.shard = 0; store.shard < n_shards; store.shard++) {
		struct fsm *m = &r->shards[store.shard];

		*m = (struct fsm){ .ops = &services_fsm,
				   .arg = quipu_services,
				   .shard = store.shard,
				   .initial_shards = config->initial_shards,
				   .recs = r->records,
				   .results = r->results,
				   .result_data = &r->result_data };
		if (store_open(&m->store, config->disk, &kv_lmdb, NULL, &store, e))
			return err_wrap(e, "cannot open shard %u", store.shard);
		transfer_load(m);
	}
	return 0;
}

static void close_shard(struct fsm *m)
{
	if (!m->store)
		return;
	transfer_release(m);
	store_close(m->store);
	m->store = NULL;
}

void replay_close(struct replay *r)
{
	for (uint32_t shard = 0; shard < r->n_shards; shard++)
		close_shard(&r->shards[shard]);
	buf_release(&r->result_data);
	free(r);
}

/* ---- Applying entries -------------------------------------------------------------------- */

struct checkpoint_wait {
	bool done;
	int status;
	struct err *err;
};

static void on_checkpoint(void *arg, int status, uint64_t index, uint64_t term, const struct err *e)
{
	struct checkpoint_wait *wait = arg;

	(void)index;
	(void)term;
	wait->done = true;
	wait->status = status;
	if (status)
		*wait->err = *e;
}

static int checkpoint(struct replay *r, struct fsm *m, struct err *e)
{
	struct checkpoint_wait wait = { .err = e };

	if (store_checkpoint(m->store, on_checkpoint, &wait))
		return store_check(m->store, e);
	while (!wait.done)
		uv_run(r->config.loop, UV_RUN_ONCE);
	return wait.status;
}

/* Applies the entry that follows the shard's applied index. A restore replaces the Raft
 * configuration, so entries that change it are only counted. */
static int apply_entry(struct replay *r, struct fsm *m, uint64_t term, struct bytes payload,
		       struct err *e)
{
	struct entry *entry = entry_new(m->shard, (uint32_t)payload.len);
	unsigned n_commands;
	int rv;

	entry->term = term;
	entry->index = store_meta(m->store)->applied_index + 1;
	memcpy(entry_payload(entry), payload.data, payload.len);
	if (payload.data[0] == RAFT_GROUP_COMMAND)
		rv = fsm_apply(m, entry, &n_commands, e);
	else
		rv = store_append(m->store, term, entry->index, NULL, 0, e);
	entry_unref(entry);
	return !rv && store_full(m->store) ? checkpoint(r, m, e) : rv;
}

static int apply_run(struct replay *r, struct backup_run *run, struct err *e)
{
	struct fsm *m = &r->shards[run->shard];
	uint64_t applied = store_meta(m->store)->applied_index, term;
	struct bytes payload;

	if (run->first > applied + 1)
		return err_set(e, ERR_CORRUPT, "entry %" PRIu64 " is missing", applied + 1);
	for (uint64_t i = run->first; backup_take_entry(&run->entries, &term, &payload); i++)
		if (i > applied && apply_entry(r, m, term, payload, e))
			return e->code;
	return run->entries.len ? err_set(e, ERR_FORMAT, "an entry is malformed") : 0;
}

int replay_file(void *arg, const struct backup_log_item *item, struct err *e)
{
	struct replay *r = arg;
	struct backup_run run;

	for (struct bytes list = item->file.runs; backup_run_next(&list, &run);) {
		if (run.shard >= r->n_shards)
			err_set(e, ERR_CORRUPT, "the restore point has no such shard");
		else if (!apply_run(r, &run, e))
			continue;
		return err_wrap(e, "cannot replay log file %" PRIu64 " in shard %u", item->number,
				run.shard);
	}
	uv_run(r->config.loop, UV_RUN_NOWAIT);
	return 0;
}

int replay_finish(struct replay *r, struct err *e)
{
	struct bytes list = r->config.point->positions;
	struct backup_position position;

	for (struct fsm *m = r->shards; backup_position_next(&list, &position); m++) {
		uint64_t applied = store_meta(m->store)->applied_index;
		uint8_t root[32];

		store_root(m->store, root);
		if (applied != position.index || memcmp(root, position.root, sizeof root))
			return err_set(e, ERR_CORRUPT,
				       "shard %u at index %" PRIu64
				       " does not match the restore point at index %" PRIu64,
				       m->shard, applied, position.index);
		chat_fanout_rewind(m, position.fanout);
	}
	return 0;
}

/* ---- Removals ---------------------------------------------------------------------------- */

/* Returns the shard that applies commands for the account, or NULL. The slot table may still name
 * the source of a move whose target has taken over. */
static struct fsm *find_owner(struct replay *r, uint64_t account)
{
	uint32_t shard = fsm_key_shard(&r->shards[0], account);

	if (shard < r->n_shards && fsm_key_state(&r->shards[shard], account) == SLOT_RELEASED)
		shard = fsm_transfer(&r->shards[shard])->target;
	return shard < r->n_shards && fsm_key_writable(&r->shards[shard], account) ?
		       &r->shards[shard] :
		       NULL;
}

/* The nonce only salts the Merkle leaf of a record without a payload, so it can be derived. */
static int repeat_removal(struct replay *r, struct fsm *m, const struct removal *removal,
			  struct err *e)
{
	const struct backup_point *point = r->config.point;
	struct batch_header header = { .time_ms = point->time_ms,
				       .level = point->level,
				       .count = 1 };
	struct buf command = BUF_INIT, batch = BUF_INIT;
	uint8_t nonce[SHA256_LEN];
	int rv;

	operation_cmd(removal_repeat(&(struct removal_repeat_request){ *removal }, NULL), &command);
	sha256(command.data, command.len, nonce);
	batch_header_encode(&batch, &header);
	buf_put(&batch, nonce, 16);
	buf_lv(&batch, command.data, command.len);
	rv = apply_entry(r, m, store_meta(m->store)->applied_term, buf_bytes(&batch), e);
	if (!rv && m->results[0].status)
		rv = err_set(e, ERR_INVALID, "shard %u returned status %d", m->shard,
			     m->results[0].status);
	buf_release(&command);
	buf_release(&batch);
	return rv;
}

int replay_removals(struct replay *r, struct bytes removals, unsigned *repeated, struct err *e)
{
	struct removal removal;

	while (removal_next(&removals, &removal)) {
		struct fsm *m = find_owner(r, removal.account);

		if (m && removal_is_in_effect(m, &removal))
			continue;
		if (m ? repeat_removal(r, m, &removal, e) :
			err_set(e, ERR_CORRUPT, "no shard serves the account"))
			return err_wrap(e, "cannot repeat a removal in account %016" PRIx64,
					removal.account);
		++*repeated;
	}
	return 0;
}

/* ---- Exporting --------------------------------------------------------------------------- */

int replay_export(struct replay *r, uint32_t shard, struct snap_manifest *manifest, struct err *e)
{
	struct disk *disk = r->config.disk;
	struct fsm *m = &r->shards[shard];
	char dir[32], exported[96], input[96], state[96];
	/* Retention removes erased content only from sealed segments. */
	int rv = m->erased ? store_roll(m->store, e) : 0;

	if (!rv)
		rv = checkpoint(r, m, e);
	if (!rv)
		rv = snap_export(m->store, manifest, e);
	close_shard(m);
	if (rv)
		return err_wrap(e, "cannot export shard %u", shard);
	store_dir_path(dir, shard, RESTORE_GENERATION);
	snap_file_path(manifest, 0, RESTORE_GENERATION, exported, sizeof exported);
	snprintf(input, sizeof input, "%s/" RESTORE_ROWS, dir);
	snprintf(state, sizeof state, "%s/state.mdb", dir);
	rv = disk->ops->unlink(disk, state, e);
	return rv ? rv : disk->ops->rename(disk, exported, input, e);
}
