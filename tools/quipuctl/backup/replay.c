/* Drives the shards' state machines without Raft, during a restore (replay.h). The log files mix
 * the entries of all shards, so all stores are open at once, and share their caches. */
#include "tools/quipuctl/backup/replay.h"
#include "base/alloc.h"
#include "consensus/fsm/policy.h"
#include "consensus/fsm/restriction.h"
#include "consensus/fsm/transfer.h"
#include "consensus/raft/raft_group.h"
#include "consensus/recovery/restore.h"
#include "log/store/files.h"
#include "services/account/account.h"
#include "services/account/fanout_queue.h"
#include "services/dispatch/dispatch.h"
#include "tools/quipud/service_list.h"

#include <inttypes.h>
#include <jansson.h>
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
	struct buf restrictions; /* of the log; a partial point has more than its shards */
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
				   .ignores_uploads = true,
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
	buf_release(&r->restrictions);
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
	buf_put(&r->restrictions, item->file.restrictions.data, item->file.restrictions.len);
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
		if (applied != position.index || memcmp(root, position.root, sizeof root) ||
		    fsm_history(m) != position.history)
			return err_set(e, ERR_CORRUPT,
				       "shard %u at index %" PRIu64
				       " does not match the restore point at index %" PRIu64,
				       m->shard, applied, position.index);
		chat_fanout_rewind(m, position.fanout);
	}
	return 0;
}

/* ---- Restrictions ------------------------------------------------------------------------ */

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
static int apply_command(struct replay *r, struct fsm *m, struct bytes command, struct err *e)
{
	const struct backup_point *point = r->config.point;
	struct batch_header header = { .time_ms = point->time_ms,
				       .segment_bytes = STORE_SEGMENT_BYTES_MAX,
				       .level = point->level,
				       .count = 1 };
	struct buf batch = BUF_INIT;
	uint8_t nonce[SHA256_LEN];
	int rv, status;

	sha256(command.data, command.len, nonce);
	batch_header_encode(&batch, &header);
	buf_put(&batch, nonce, 16);
	buf_lv(&batch, command.data, command.len);
	rv = apply_entry(r, m, store_meta(m->store)->applied_term, buf_bytes(&batch), e);
	buf_release(&batch);
	status = rv ? FSM_OK : m->results[0].status;
	if (status != FSM_OK && status != FSM_EXISTS && status != FSM_NOT_FOUND)
		return err_set(e, ERR_INVALID, "shard %u returned status %d", m->shard, status);
	return rv;
}

static bool describe_operation(struct restriction *item)
{
	struct decoded_operation d;
	const struct removal_repeat_request *removal = (const void *)&d.request;
	const struct account_hold_request *request = (const void *)&d.request;
	struct hold hold;

	if (services_decode(quipu_services, &d, item->command.data, item->command.len, NULL))
		return false;
	if (d.op == &account_hold_op && hold_get(&hold, request->hold.data, request->hold.len))
		snprintf(item->subject, sizeof item->subject, "%s %.48s on %016" PRIx64,
			 hold.released ? "release of the hold" : "hold", hold.name, hold.account);
	else if (d.op != &removal_repeat_op)
		return false;
	else if (removal->device)
		snprintf(item->subject, sizeof item->subject, "removal of device %u",
			 removal->device);
	else
		snprintf(item->subject, sizeof item->subject, "%s", "erasure");
	item->key = d.op->target(&d.request).key;
	return true;
}

/* Derives the key and a description (in `subject`) from the command alone, so that a
 * forged item cannot pose as another one. Returns false unless the command is a restriction. */
static bool describe_command(struct restriction *item)
{
	struct system_cmd c;

	item->key = 0;
	if (!cmd_is_system(item->command.data, item->command.len))
		return describe_operation(item);
	if (system_cmd_decode(&c, item->command.data, item->command.len, NULL))
		return false;
	if (c.type == SYSTEM_CMD_REVOKE) {
		snprintf(item->subject, sizeof item->subject, "%s of %s",
			 c.revoke.reinstate ? "reinstatement" : "revocation", c.revoke.name);
		return true;
	}
	snprintf(item->subject, sizeof item->subject, "minimum retention of %" PRIu64 " s",
		 c.retain.ttl_ms / 1000);
	return c.type == SYSTEM_CMD_RETAIN && c.retain.op == RETAIN_MINIMUM;
}

/* Lists the original first, so that the item which the command adds does not get the earlier time
 * of the restore point. */
static int repeat_restriction(struct replay *r, const struct restriction *item,
			      struct buf *repeated, struct err *e)
{
	struct restriction described = *item;
	struct fsm *owner;

	if (!describe_command(&described) || described.key != item->key)
		return err_set(e, ERR_CORRUPT, "its command is not such a restriction");
	owner = item->key ? find_owner(r, item->key) : r->shards;
	if (!owner)
		return err_set(e, ERR_CORRUPT, "no shard serves the account");
	restriction_append(owner, item);
	if (apply_command(r, owner, item->command, e))
		return e->code;
	if (r->results[0].status == FSM_OK)
		restriction_put(repeated, &described);
	return 0;
}

struct candidate {
	struct restriction item;
	bool is_restored; /* a restored shard lists it */
};

static int compare_subjects(const struct restriction *a, const struct restriction *b)
{
	return a->key != b->key ? (a->key < b->key ? -1 : 1) : strcmp(a->subject, b->subject);
}

static int by_time(const void *left, const void *right)
{
	const struct candidate *a = left, *b = right;

	if (a->item.time_ms != b->item.time_ms)
		return a->item.time_ms < b->item.time_ms ? -1 : 1;
	return a->is_restored != b->is_restored ? a->is_restored - b->is_restored :
						  compare_subjects(&a->item, &b->item);
}

static int by_subject_and_time(const void *left, const void *right)
{
	const struct candidate *a = left, *b = right;
	int order = compare_subjects(&a->item, &b->item);

	return order ? order : by_time(a, b);
}

static void add_candidates(struct buf *candidates, struct bytes list, bool is_restored)
{
	struct candidate candidate = { .is_restored = is_restored };

	while (restriction_next(&list, &candidate.item))
		buf_put(candidates, &candidate, sizeof candidate);
}

/* Keeps the latest candidate of each subject, unless it is restored already. Returns their number,
 * and leaves them in their original order. */
static size_t select_missing(struct candidate *all, size_t n)
{
	size_t kept = 0;

	if (!n)
		return 0;
	qsort(all, n, sizeof *all, by_subject_and_time);
	for (size_t i = 0; i < n; i++)
		if (!all[i].is_restored &&
		    (i + 1 == n || compare_subjects(&all[i].item, &all[i + 1].item)))
			all[kept++] = all[i];
	qsort(all, kept, sizeof *all, by_time);
	return kept;
}

/* Returns a map whose keys are the encodings of the items. */
static json_t *index_restrictions(struct bytes list)
{
	json_t *set = json_object();
	struct restriction item;

	for (struct bytes at = list; restriction_next(&list, &item); at = list)
		json_object_setn_new_nocheck(set, (const char *)at.data, at.len - list.len,
					     json_null());
	return set;
}

uint64_t replay_count_distinct(struct bytes restrictions)
{
	json_t *set = index_restrictions(restrictions);
	uint64_t count = json_object_size(set);

	json_decref(set);
	return count;
}

/* Returns true, and the first such item, if `list` has one that `other` lacks. */
static bool find_extra(struct bytes list, struct bytes other, struct restriction *item)
{
	json_t *set = index_restrictions(other);
	bool found = false;

	for (struct bytes at = list; !found && restriction_next(&list, item); at = list)
		found = !json_object_getn(set, (const char *)at.data, at.len - list.len);
	json_decref(set);
	return found;
}

/* The restore of an older backup relies on the log's list, without replaying anything. */
static int check_listed(struct replay *r, struct bytes restored, struct err *e)
{
	struct bytes logged = buf_bytes(&r->restrictions);
	struct restriction item;

	if (find_extra(restored, logged, &item))
		return err_set(e, ERR_CORRUPT,
			       "the backup's log omits the %s (account %016" PRIx64 ")",
			       item.subject, item.key);
	if (!r->config.point->partial_ms && find_extra(logged, restored, &item))
		return err_set(e, ERR_CORRUPT,
			       "the backup's log lists the %s (account %016" PRIx64
			       "), which no shard has applied",
			       item.subject, item.key);
	return 0;
}

/* The restored shards must not delete held records before the policy has been distributed. */
static int copy_policy(struct replay *r, struct err *e)
{
	struct buf command = BUF_INIT;
	int rv = 0;

	policy_encode_command(r->shards, &command);
	for (struct fsm *m = r->shards + 1; !rv && m < r->shards + r->n_shards; m++)
		if (policy_status(m).version < policy_status(r->shards).version)
			rv = apply_command(r, m, buf_bytes(&command), e);
	buf_release(&command);
	return rv ? err_wrap(e, "cannot copy the retention policy") : 0;
}

int replay_restrictions(struct replay *r, struct bytes list, struct buf *repeated, struct err *e)
{
	struct buf restored = BUF_INIT, candidates = BUF_INIT;
	struct candidate *missing;
	size_t n;
	int rv = 0;

	for (uint32_t shard = 0; !rv && shard < r->n_shards; shard++)
		rv = restriction_read(&r->shards[shard], 0, UINT64_MAX, &restored, e);
	if (!rv)
		rv = check_listed(r, buf_bytes(&restored), e);
	add_candidates(&candidates, buf_bytes(&restored), true);
	add_candidates(&candidates, buf_bytes(&r->restrictions), false);
	add_candidates(&candidates, list, false);
	missing = (struct candidate *)candidates.data;
	n = select_missing(missing, candidates.len / sizeof *missing);
	for (size_t i = 0; !rv && i < n; i++)
		if (repeat_restriction(r, &missing[i].item, repeated, e))
			rv = err_wrap(e, "cannot repeat the %s (account %016" PRIx64 ")",
				      missing[i].item.subject, missing[i].item.key);
	buf_release(&candidates);
	buf_release(&restored);
	return rv ? rv : copy_policy(r, e);
}

uint64_t replay_history(struct replay *r)
{
	uint64_t sum = 0;

	for (struct fsm *m = r->shards; m < r->shards + r->n_shards; m++)
		sum += fsm_history(m) + store_meta(m->store)->applied_index;
	return sum;
}

/* ---- Exporting --------------------------------------------------------------------------- */

int replay_reset_nodes(struct replay *r, uint64_t bootstrap_nodes, struct node_table *out,
		       struct err *e)
{
	static const uint8_t query[] = { SYSTEM_QUERY_NODES };
	struct fsm_result result;
	int rv;

	r->shards[0].time_ms = r->config.point->time_ms;
	fsm_reset_node_table(&r->shards[0], bootstrap_nodes);
	rv = fsm_query(&r->shards[0], query, sizeof query, &result, &r->result_data, e);
	if (!rv && !node_table_fill(out, result.data, result.len))
		rv = err_set(e, ERR_CORRUPT, "the node table of shard 0 is malformed");
	return rv;
}

struct store *replay_store(struct replay *r, uint32_t shard)
{
	return r->shards[shard].store;
}

int replay_export(struct replay *r, uint32_t shard, struct snap_manifest *manifest, struct err *e)
{
	struct disk *disk = r->config.disk;
	struct fsm *m = &r->shards[shard];
	char dir[32], exported[96], input[96], state[96];
	int rv = checkpoint(r, m, e);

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
