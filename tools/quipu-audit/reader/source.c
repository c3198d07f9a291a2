/* The operations that quipu-audit's log sources share: live cluster, backup and export bundle. */
#include "base/assert.h"
#include "base/minmax.h"
#include "tools/quipu-audit/reader/source.h"

#include <stdatomic.h>
#include <stdlib.h>
#include <time.h>

#define SLEEP_STEP_MS 50

static atomic_bool interrupted;

void source_interrupt(void)
{
	interrupted = true;
}

bool source_interrupted(void)
{
	return interrupted;
}

int source_sleep(uint64_t ms, struct err *e)
{
	while (ms && !interrupted) {
		uint64_t step = min_u64(ms, SLEEP_STEP_MS);
		struct timespec t = { 0, (long)step * 1000000 };

		nanosleep(&t, NULL);
		ms -= step;
	}
	return interrupted ? err_set(e, ERR_CLOSED, "interrupted by a signal") : 0;
}

int source_query(struct source *s, uint32_t shard, const struct audit_request *request,
		 struct buf *out, struct err *e)
{
	buf_clear(out);
	if (source_sleep(0, e))
		return ERR_CLOSED;
	if (shard >= s->shards || !s->bounds[shard].present)
		return err_set(e, ERR_NOT_FOUND, "%s does not contain shard %u", s->name, shard);
	return s->ops->query(s, shard, request, out, e);
}

void source_prefetch(struct source *s, uint32_t shard, const struct audit_request *request)
{
	if (s->live)
		s->ops->prefetch(s, shard, request);
}

int source_refresh(struct source *s, uint64_t *cut, struct err *e)
{
	if (cut)
		*cut = UINT64_MAX;
	return s->live ? s->ops->refresh(s, cut, e) : 0;
}

int source_read_signed_cut(struct source *s, struct buf *out, struct err *e)
{
	buf_clear(out);
	return s->ops->read_signed_cut(s, out, e);
}

void source_begin_pass(struct source *s)
{
	s->checkpoint_timed_out = s->request_timed_out = false;
}

int source_commit(struct source *s, uint32_t shard, const char *group, uint64_t offset,
		  struct err *e)
{
	AN(s->live);
	return s->ops->commit(s, shard, group, offset, e);
}

int source_verify_checksum(struct source *s, uint32_t shard, struct err *e)
{
	return s->ops->verify_checksum ? s->ops->verify_checksum(s, shard, e) : 0;
}

void source_close(struct source *s)
{
	if (!s)
		return;
	s->ops->close(s);
	free(s->bounds);
	free(s);
}
