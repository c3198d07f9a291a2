/* Maps the error results of shards to the problem details (RFC 9457) that the gateway returns. */
#include "gateway/messaging/problem.h"

#include <string.h>

struct wire_problem status_to_problem(int status)
{
	return (struct wire_problem){ .type = status_problem(status),
				      .title = status_title(status),
				      .status = (unsigned)status_http(status) };
}

struct wire_problem mismatch_to_problem(int status, const struct keys_mismatch *devices)
{
	struct wire_problem p = status_to_problem(status);

	p.own = devices->own;
	p.list = devices->list_epoch;
	p.missing = (struct wire_numbers){ devices->missing, devices->n_missing };
	if (status == ST_DEVICE_STALE)
		p.stale = (struct wire_numbers){ devices->extra, devices->n_extra };
	else
		p.extra = (struct wire_numbers){ devices->extra, devices->n_extra };
	return p;
}

void shard_problem_init(struct shard_problem *out, const struct fsm_result *res)
{
	out->problem = status_to_problem(res->status);
	if ((res->status == ST_DEVICE_MISMATCH || res->status == ST_DEVICE_STALE) &&
	    keys_mismatch_get(&out->devices, res->data, res->len))
		out->problem = mismatch_to_problem(res->status, &out->devices);
	if (res->status == ST_GROUP_EPOCH)
		out->problem.gepoch = send_result_decode(0, res).group_epoch;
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
