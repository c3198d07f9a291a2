/* Collects the outcome of a batch of erasures. See erasure_pass.h. */
#include "consensus/retention/erasure_pass.h"
#include "base/alloc.h"
#include "base/minmax.h"
#include "consensus/fsm/policy.h"
#include "consensus/fsm/slot_fsm.h"

#include <stdlib.h>

struct erasure_pass *erasure_pass_begin(struct fsm *m, uint64_t *first_key)
{
	struct erasure_pass *p;
	struct erasure first;
	unsigned n;

	if (erasure_list_due(m, *first_key, &first, 1, &n, NULL) || !n) {
		*first_key = 0;
		return NULL;
	}
	p = xcalloc(1, sizeof *p);
	if (erasure_list_due(m, first.key, p->erasures, ERASURE_PASS_KEYS_MAX, &p->n, NULL))
		p->n = 0;
	*first_key = p->n == ERASURE_PASS_KEYS_MAX ? p->erasures[p->n - 1].key + 1 : 0;
	for (struct erasure *erasure = p->erasures; erasure < p->erasures + p->n; erasure++) {
		if (policy_holds(m, erasure->key))
			erasure->held_key = erasure->key;
		else if (fsm_key_state(m, erasure->key) == SLOT_IMPORTING)
			erasure_pass_keep(p, erasure->key, 0);
		else
			p->end = max_u64(p->end, erasure->offset);
	}
	return p;
}

static int compare_key(const void *key, const void *erasure)
{
	uint64_t a = *(const uint64_t *)key, b = ((const struct erasure *)erasure)->key;

	return (a > b) - (a < b);
}

void erasure_pass_keep(struct erasure_pass *p, uint64_t key, uint64_t held_key)
{
	struct erasure *erasure = bsearch(&key, p->erasures, p->n, sizeof *erasure, compare_key);

	if (!erasure)
		return;
	if (!held_key)
		p->any_blocked = p->blocked[erasure - p->erasures] = true;
	else if (!erasure->held_key)
		erasure->held_key = held_key;
}

void erasure_pass_block_all(struct erasure_pass *p)
{
	for (unsigned i = 0; i < p->n; i++)
		p->any_blocked = p->blocked[i] = true;
}

const struct erasure *erasure_pass_next_outcome(struct erasure_pass *p)
{
	while (p->n_reported < p->n && p->blocked[p->n_reported])
		p->n_reported++;
	return p->n_reported < p->n ? &p->erasures[p->n_reported++] : NULL;
}
