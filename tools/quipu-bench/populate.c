/* `quipu-bench populate`: creates offline accounts, and saves their IDs in host byte order for
 * `publish --recipients`. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/cluster/slot.h"
#include "base/minmax.h"
#include "base/rand.h"
#include "tools/quipu-bench/commands.h"
#include "tools/quipu-bench/generator/fleet.h"
#include "tools/quipu-bench/generator/report.h"
#include "tools/quipu-bench/generator/servers.h"

#include <errno.h>
#include <inttypes.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define ACCOUNTS_DEFAULT 1000
#define BATCH 250000
#define THREADS 10
#define REQUEST_IDS 200
#define ATTEMPTS_MAX 200
#define RETRY_US 50000
#define USUAL_SHARDS 64

/* A thread that creates `left` accounts with random IDs in a range. */
struct creator {
	pthread_t thread;
	const char *socket;
	FILE *file;
	uint64_t first_id, id_range, left;
	struct err err;
};

/* Sends one request, and saves the IDs that it created. Returns their number. */
static size_t provision(struct creator *c, struct rand *rand)
{
	uint32_t shard = (uint32_t)rand_below(rand, USUAL_SHARDS);
	json_t *ids = json_array(), *response, *created;
	size_t n = 0;

	while (json_array_size(ids) < min_u64(c->left, REQUEST_IDS)) {
		uint64_t id = (c->first_id + rand_below(rand, c->id_range)) | 1;

		/* IDs of one shard share a Raft entry. The last ones must not skew a small set. */
		if (c->left < USUAL_SHARDS * REQUEST_IDS / 4 ||
		    slot_initial_shard(slot_of_key(id), USUAL_SHARDS) == shard)
			json_array_append_new(ids, json_sprintf("%016" PRIx64, id));
	}
	response = admin_call(c->socket, "accounts-provision", json_pack("{s:o}", "ids", ids),
			      &c->err);
	json_array_foreach(json_object_get(response, "created"), n, created) {
		uint64_t id = json_is_string(created) ?
				      strtoull(json_string_value(created), NULL, 16) :
				      0;

		fwrite(&id, sizeof id, 1, c->file);
	}
	if (!response)
		err_wrap(&c->err, "cannot create accounts");
	else if (!n)
		err_set(&c->err, ERR_UNAVAILABLE,
			"cannot create accounts: the shard is unavailable");
	json_decref(response);
	return n;
}

static void *run_creator(void *arg)
{
	struct creator *c = arg;
	struct rand rand;

	rand_seeded(&rand, rand_u64(&rand_real));
	for (unsigned failures = 0; c->left && failures < ATTEMPTS_MAX;) {
		size_t n = provision(c, &rand);

		c->left -= min_u64(n, c->left);
		failures = n ? 0 : failures + 1;
		if (!n)
			usleep(RETRY_US);
	}
	return NULL;
}

static int create_batch(const struct creator *batch, struct err *e)
{
	struct creator creators[THREADS];

	for (unsigned i = 0; i < THREADS; i++) {
		creators[i] = *batch;
		creators[i].left = (batch->left + i) / THREADS;
		AZ(pthread_create(&creators[i].thread, NULL, run_creator, &creators[i]));
	}
	for (unsigned i = 0; i < THREADS; i++) {
		pthread_join(creators[i].thread, NULL);
		if (creators[i].left)
			*e = creators[i].err;
	}
	return e->code;
}

/* Each batch takes its IDs from the next range, so that checkpoints do not rewrite the pages of
 * earlier batches. Within the range they are random, which fills the pages as usual. */
static int populate(const struct options *o, size_t total, struct err *e)
{
	const uint64_t spacing = INT64_MAX / total; /* the top bit marks groups */
	struct creator batch = { 0 };
	char *socket;
	int rv = 0;

	if (!o->admins)
		return err_set(e, ERR_CONFIG, "--admin is required");
	batch.file = fopen(o->file, "we");
	if (!batch.file)
		return err_errno(e, errno, "cannot create %s", o->file);
	batch.socket = socket = xasprintf("%.*s", (int)strcspn(o->admins, ","), o->admins);
	for (size_t done = 0; done < total && !rv; done += BATCH) {
		log_progress(o, "populate: %zu of %zu accounts", done, total);
		batch.left = min_u64(total - done, BATCH);
		batch.first_id = done * spacing;
		batch.id_range = batch.left * spacing;
		rv = create_batch(&batch, e);
		if (!rv && ferror(batch.file))
			rv = err_set(e, ERR_IO, "cannot write %s", o->file);
	}
	free(socket);
	if (fclose(batch.file) && !rv)
		rv = err_errno(e, errno, "cannot write %s", o->file);
	return rv;
}

int bench_populate(const struct options *o)
{
	unsigned total = o->devices ? o->devices : ACCOUNTS_DEFAULT;
	uint64_t begin_us = bench_now_us();
	struct err e = { 0 };
	struct report r;

	report_init(&r, o, "populate");
	report_u64(&r, "accounts", total);
	if (populate(o, total, &e))
		report_fail(&r, "%s", e.msg);
	else
		report_real(&r, "accounts_per_s", total / seconds_since(begin_us));
	return report_end(&r);
}
