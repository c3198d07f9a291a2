/* Admin commands that list, seek, pause, resume and delete the consumers of the log. A group is
 * named AUDITOR/GROUP, and a built-in consumer has a name without a slash. */
#include "base/alloc.h"
#include "consensus/runtime/subsystem.h"
#include "gateway/admin/commands.h"
#include "gateway/routing/consumer_change.h"
#include "services/audit/audit.h"
#include "services/audit/consumer_fsm.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

enum seek_target { SEEK_EARLIEST, SEEK_LATEST, SEEK_OFFSET, SEEK_TIME };

#define ALL_SHARDS UINT64_MAX

/* The state of a request. */
struct job {
	struct admin_req *r;
	/* Its batch also carries the queries that precede a change. */
	struct consumer_change change;
	const struct builtin_consumer *builtin; /* NULL for a group */
	const char *name;			/* as in the request, or NULL */

	json_t *consumers;   /* an object with the listed consumers, by name */
	json_t *unavailable; /* an array of the shards that did not respond */

	enum seek_target target;
	uint64_t shard, value; /* the value is an offset, or a Unix time in ms */
	char *refusal;	       /* why the seek is impossible */
	/* For each shard, the current offset at first, and then the new one. */
	uint64_t offsets[];
};

static struct job *to_job(struct shard_batch *batch)
{
	return container_of(batch, struct job, change.batch);
}

static void free_job(struct admin_req *r)
{
	struct job *job = r->state;

	shard_batch_cancel(&job->change.batch);
	json_decref(job->consumers);
	json_decref(job->unavailable);
	free(job->refusal);
	free(job);
}

static bool parse_name(struct job *job)
{
	struct consumer_id *id = &job->change.id;
	const char *slash = strchr(job->name, '/');
	char *auditor;
	bool valid;

	if (!slash) {
		job->builtin = consumer_find_builtin(node_env(job->r->env->node)->fsm_arg,
						     job->name);
		return job->builtin && consumer_id_set(id, "", job->name, strlen(job->name));
	}
	auditor = xasprintf("%.*s", (int)(slash - job->name), job->name);
	valid = *auditor && consumer_id_set(id, auditor, slash + 1, strlen(slash + 1));
	free(auditor);
	return valid;
}

/* Returns NULL if it has failed the request. */
static struct job *new_job(struct admin_req *r, bool needs_name)
{
	const json_t *name = json_object_get(r->in, "consumer");
	struct job *job;

	job = xcalloc(1, sizeof *job + SHARDS_MAX * sizeof *job->offsets);
	job->r = r;
	job->name = json_string_value(name);
	job->consumers = json_object();
	job->unavailable = json_array();
	r->state = job;
	r->cleanup = free_job;
	if (job->name ? parse_name(job) : !name && !needs_name)
		return job;
	admin_fail(r, "bad-request",
		   "the consumer must be AUDITOR/GROUP or the name of a built-in consumer, as "
		   "\"quipuctl consumers\" lists them");
	return NULL;
}

static void fail_not_found(const struct job *job)
{
	admin_fail(job->r, "not-found", "there is no consumer group \"%s\"", job->name);
}

/* ---- Listing ----------------------------------------------------------------------------- */

static json_t *consumer_entry(struct job *job, const struct consumer_id *id)
{
	char *name = xasprintf("%s%s%s", id->auditor, id->auditor[0] ? "/" : "", id->name);
	json_t *o = json_object_get(job->consumers, name);

	if (!o) {
		o = json_pack("{s:s,s:b,s:b,s:i,s:i,s:[]}", "consumer", name, "built_in",
			      !id->auditor[0], "paused", false, "members", 0, "lag", 0, "shards");
		json_object_set_new(job->consumers, name, o);
	}
	free(name);
	return o;
}

static void add_state(struct job *job, uint32_t shard, uint64_t end,
		      const struct consumer_state *state)
{
	json_t *consumer = consumer_entry(job, &state->id), *o;
	json_t *shards = json_object_get(consumer, "shards");
	size_t at = json_array_size(shards);

	if (state->paused)
		json_object_set_new(consumer, "paused", json_true());
	if (state->members &&
	    consumer_lease_valid(state->renewed_ms, clock_wall_ms(job->r->env->clock)))
		admin_set_uint(consumer, "members", state->members);
	admin_set_uint(consumer, "lag",
		       (uint64_t)json_integer_value(json_object_get(consumer, "lag")) + state->lag);
	job->offsets[shard] = state->offset;
	if (state->offset == CONSUMER_NO_OFFSET && state->id.auditor[0])
		return;
	o = json_pack("{s:I,s:b,s:I,s:I}", "shard", (json_int_t)shard, "paused", state->paused,
		      "end", (json_int_t)end, "lag", (json_int_t)state->lag);
	if (state->offset != CONSUMER_NO_OFFSET)
		admin_set_uint(o, "offset", state->offset);
	if (state->commit_ms)
		admin_set_uint(o, "commit_ms", state->commit_ms);
	/* Responses arrive in any order. */
	while (at &&
	       json_integer_value(json_object_get(json_array_get(shards, at - 1), "shard")) > shard)
		at--;
	json_array_insert_new(shards, at, o);
}

static void on_list_result(void *arg, const struct consumer_list_response *res)
{
	struct shard_batch *batch = arg;
	struct job *job = to_job(batch);
	struct consumer_state state;

	if (res->status) {
		json_array_append_new(job->unavailable, json_integer(batch->shard));
		return;
	}
	for (struct bytes states = res->states; consumer_state_next(&states, &state);) {
		/* Uploads are queued even without a CDN, in case one is added later. */
		if (!job->r->env->conf->media.origin[0] && !state.id.auditor[0] &&
		    strcmp(state.id.name, "origin") == 0)
			state.lag = 0;
		add_state(job, batch->shard, res->log_end, &state);
	}
}

static void list_shard(struct shard_batch *batch, uint32_t shard)
{
	struct consumer_list_request req = { to_job(batch)->change.id };

	(void)shard;
	shard_batch_call(batch, consumer_list(&req, on_list_result));
}

static bool is_known_missing(const struct job *job)
{
	return job->name && !json_object_size(job->consumers) && !json_array_size(job->unavailable);
}

static void respond_with_list(struct shard_batch *batch)
{
	const struct job *job = to_job(batch);
	json_t *list, *consumer;
	const char *name;

	if (is_known_missing(job)) {
		fail_not_found(job);
		return;
	}
	list = json_array();
	json_object_foreach(job->consumers, name, consumer)
		json_array_append(list, consumer);
	admin_ok(job->r,
		 json_pack("{s:o,s:O}", "consumers", list, "unavailable", job->unavailable));
}

void admin_consumers(struct admin_req *r)
{
	static const struct shard_batch_ops ops = { list_shard, .done = respond_with_list };
	struct job *job = new_job(r, false);

	if (job)
		shard_batch_start(&job->change.batch, &ops, r->env->router);
}

/* ---- Changes ----------------------------------------------------------------------------- */

static json_t *new_offsets_json(const struct job *job)
{
	json_t *list = json_array();
	uint32_t i;

	for (i = 0; i < node_shard_count(job->r->env->node); i++)
		if (job->offsets[i] != CONSUMER_NO_OFFSET)
			json_array_append_new(list,
					      json_pack("{s:I,s:I}", "shard", (json_int_t)i,
							"offset", (json_int_t)job->offsets[i]));
	return json_pack("{s:o}", "shards", list);
}

static void on_changed(struct consumer_change *change)
{
	const struct job *job = container_of(change, struct job, change);
	struct admin_req *r = job->r;

	if (change->err)
		admin_fail(r, "unavailable",
			   "shard %u did not respond, but others may have been changed; repeat "
			   "the command",
			   change->failed_shard);
	else if (change->status == ST_NOT_FOUND)
		fail_not_found(job);
	else if (change->status == ST_HELD)
		admin_fail(r, "wrong-state", "cannot delete \"%s\": stop its members first",
			   job->name);
	else if (change->status == ST_WRONG_STATE)
		admin_fail(r, "wrong-state", "cannot seek \"%s\": pause it first", job->name);
	else if (change->status == ST_TOO_LARGE)
		admin_fail(r, "wrong-state", "cannot seek \"%s\": shard %u has too many groups",
			   job->name, change->failed_shard);
	else if (change->status)
		admin_fail_status(r, change->status);
	else
		admin_ok(r, change->action == CONSUMER_SEEK ? new_offsets_json(job) : NULL);
}

static void start_change(struct job *job, enum consumer_action action)
{
	if (!job)
		return;
	job->change.action = action;
	job->change.offsets = job->offsets;
	job->change.done = on_changed;
	consumer_change_start(&job->change, job->r->env->router);
}

void admin_consumer_pause(struct admin_req *r)
{
	start_change(new_job(r, true), CONSUMER_PAUSE);
}

void admin_consumer_resume(struct admin_req *r)
{
	start_change(new_job(r, true), CONSUMER_RESUME);
}

void admin_consumer_delete(struct admin_req *r)
{
	struct job *job = new_job(r, true);

	if (job && job->builtin)
		admin_fail(r, "bad-request", "cannot delete \"%s\": it is built in", job->name);
	else
		start_change(job, CONSUMER_DELETE);
}

/* ---- Seeking: read the current offsets, find the new ones, and only then change any ------ */

static void set_target(struct shard_batch *batch, int status, const struct audit_bounds *log,
		       uint64_t offset)
{
	struct job *job = to_job(batch);
	uint32_t shard = batch->shard;

	if (status) {
		json_array_append_new(job->unavailable, json_integer(shard));
		return;
	}
	if (job->refusal)
		return;
	if (offset < log->start || offset > log->end)
		job->refusal = xasprintf("the offset in shard %u must be from %" PRIu64
					 " to %" PRIu64,
					 shard, log->start, log->end);
	/* A time may precede the backlog in some shards, which then stay where they are. */
	else if (job->builtin && offset < job->offsets[shard] && job->target != SEEK_TIME)
		job->refusal = xstrdup(job->builtin->seek_rule);
	else if (!job->builtin || offset > job->offsets[shard])
		job->offsets[shard] = offset;
}

static void on_bounds(void *batch, const struct audit_read_bounds_response *res)
{
	const struct job *job = to_job(batch);

	set_target(batch, res->status, &res->log,
		   job->target == SEEK_EARLIEST ? res->log.start :
		   job->target == SEEK_LATEST	? res->log.end :
						  job->value);
}

static void on_time_found(void *batch, const struct audit_find_time_response *res)
{
	set_target(batch, res->status, &res->log, res->offset);
}

static void find_target(struct shard_batch *batch, uint32_t shard)
{
	struct job *job = to_job(batch);
	struct audit_find_time_request req = { job->value };

	if (job->shard != ALL_SHARDS && job->shard != shard)
		job->offsets[shard] = CONSUMER_NO_OFFSET;
	else if (job->target == SEEK_TIME)
		shard_batch_call(batch, audit_find_time(&req, on_time_found));
	else
		shard_batch_call(batch, audit_read_bounds(NULL, on_bounds));
}

static void on_targets_found(struct shard_batch *batch)
{
	struct job *job = to_job(batch);

	if (json_array_size(job->unavailable))
		admin_fail(job->r, "unavailable", "shard %d did not respond; nothing was changed",
			   (int)json_integer_value(json_array_get(job->unavailable, 0)));
	else if (job->refusal)
		admin_fail(job->r, "bad-request", "cannot seek \"%s\": %s", job->name,
			   job->refusal);
	else
		start_change(job, CONSUMER_SEEK);
}

static void find_targets(struct shard_batch *batch)
{
	static const struct shard_batch_ops ops = { find_target, .done = on_targets_found };
	const struct job *job = to_job(batch);

	if (is_known_missing(job))
		fail_not_found(job);
	else if (json_array_size(job->unavailable))
		on_targets_found(batch);
	else
		shard_batch_start(batch, &ops, job->r->env->router);
}

static bool parse_target(struct job *job)
{
	struct admin_req *r = job->r;
	const char *to = json_string_value(json_object_get(r->in, "to"));

	job->shard = ALL_SHARDS;
	if (json_object_get(r->in, "shard") &&
	    !admin_require_uint(r, "shard", 0, node_shard_count(r->env->node) - 1, &job->shard))
		return false;
	if (json_object_get(r->in, "time_ms")) {
		job->target = SEEK_TIME;
		return admin_require_uint(r, "time_ms", 0, U53_MAX, &job->value);
	}
	if (json_object_get(r->in, "offset") && job->shard != ALL_SHARDS) {
		job->target = SEEK_OFFSET;
		return admin_require_uint(r, "offset", 0, U53_MAX, &job->value);
	}
	if (to && (!strcmp(to, "earliest") || !strcmp(to, "latest"))) {
		job->target = !strcmp(to, "earliest") ? SEEK_EARLIEST : SEEK_LATEST;
		return true;
	}
	admin_fail(r, "bad-request",
		   "a seek needs \"to\" (earliest or latest), \"time_ms\", or \"offset\" and "
		   "\"shard\"");
	return false;
}

void admin_consumer_seek(struct admin_req *r)
{
	static const struct shard_batch_ops ops = { list_shard, .done = find_targets };
	struct job *job = new_job(r, true);

	if (!job || !parse_target(job))
		return;
	if (job->builtin && !job->builtin->skip)
		admin_fail(r, "bad-request", "cannot seek \"%s\": %s", job->name,
			   job->builtin->seek_rule);
	else
		shard_batch_start(&job->change.batch, &ops, r->env->router);
}
