#include "gateway/problem.h"

void refusal_of(struct refusal *f, const struct result *res)
{
	struct keys_mismatch *x = &f->devices;
	struct wire_problem *p = &f->problem;

	*p = (struct wire_problem){ .type = status_problem(res->status),
				    .title = status_title(res->status),
				    .status = (unsigned)status_http(res->status) };
	switch (res->status) {
	case ST_DEVICE_MISMATCH:
	case ST_DEVICE_STALE:
		if (keys_mismatch_get(x, res->records, res->records_len))
			break;
		p->own = x->own;
		p->list = x->list;
		p->missing = (struct wire_numbers){ x->missing, x->n_missing };
		if (res->status == ST_DEVICE_STALE)
			p->stale = (struct wire_numbers){ x->extra, x->n_extra };
		else
			p->extra = (struct wire_numbers){ x->extra, x->n_extra };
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
