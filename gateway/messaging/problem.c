/* Maps the error results of shards to problem details. */
#include "gateway/messaging/problem.h"

#include <string.h>

void shard_problem_init(struct shard_problem *out, const struct result *res)
{
	struct keys_mismatch *mismatch = &out->devices;
	struct wire_problem *p = &out->problem;

	*p = (struct wire_problem){ .type = status_problem(res->status),
				    .title = status_title(res->status),
				    .status = (unsigned)status_http(res->status) };
	switch (res->status) {
	case ST_DEVICE_MISMATCH:
	case ST_DEVICE_STALE:
		if (keys_mismatch_get(mismatch, res->records, res->records_len))
			break;
		p->own = mismatch->own;
		p->list = mismatch->list_epoch;
		p->missing = (struct wire_numbers){ mismatch->missing, mismatch->n_missing };
		if (res->status == ST_DEVICE_STALE)
			p->stale = (struct wire_numbers){ mismatch->extra, mismatch->n_extra };
		else
			p->extra = (struct wire_numbers){ mismatch->extra, mismatch->n_extra };
		break;
	case ST_LIST_EPOCH:
		p->list = res->epoch;
		break;
	case ST_GROUP_EPOCH:
		p->gepoch = res->epoch;
		break;
	default:
		break;
	}
}

bool problem_is_failure(unsigned status, const char *name)
{
	/* A healthy server sends these with status 503, and clients can provoke most of them. */
	static const char *const expected[] = { "mailbox-full", "group-busy", "not-signed",
						"draining" };

	if (status < 500)
		return false;
	for (size_t i = 0; i < sizeof expected / sizeof expected[0]; i++)
		if (strcmp(name, expected[i]) == 0)
			return false;
	return true;
}
