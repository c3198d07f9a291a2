/* Generates the contact graph and the groups of `quipu-harness messenger`. */
#include "tests/harness/messenger/population.h"

#include "base/alloc.h"
#include "base/minmax.h"
#include "base/proto/group_rules.h"
#include "tests/harness/common/distributions.h"

#include <math.h>
#include <stdlib.h>

#define ACCOUNTS_PER_ONLINE 10
#define CONTACTS_MEDIAN 6
#define ONLINE_CONTACT_PERMILLE 500 /* the partners in a conversation are often both online */
#define ONLINE_PER_GROUP 20
#define GROUP_MEMBERS_MIN 3
#define GROUP_MESSAGE_PERMILLE 150

static void add_account(struct account_set *set, uint32_t account)
{
	for (uint32_t i = 0; i < set->n; i++)
		if (set->at[i] == account)
			return;
	set->at = xrealloc(set->at, (set->n + 1) * sizeof *set->at);
	set->at[set->n++] = account;
}

/* Returns the cumulative sums of n log-normal weights. */
static double *draw_weights(uint32_t n, struct rand *r)
{
	double *sums = xcalloc(n, sizeof *sums), sum = 0;

	for (uint32_t i = 0; i < n; i++)
		sums[i] = sum += random_log_normal(r, 1, 1);
	return sums;
}

/* Contacts are drawn by popularity, which for an online account is its activity. */
static void generate_contacts(struct population *p, struct rand *r)
{
	uint32_t n_offline = p->n_accounts - p->n_online;
	double *popularity = draw_weights(n_offline, r);

	for (uint32_t from = 0; from < p->n_online; from++) {
		double wanted = ceil(random_log_normal(r, CONTACTS_MEDIAN, 1));
		uint32_t n = (uint32_t)fmin(wanted, fmin(CONTACTS_MAX, p->n_online));

		while (p->contacts[from].n < n) {
			uint32_t to = rand_permille(r, ONLINE_CONTACT_PERMILLE) ?
					      pick_weighted(p->activity, p->n_online, r) :
					      p->n_online + pick_weighted(popularity, n_offline, r);

			if (to == from)
				continue;
			add_account(&p->contacts[from], to);
			add_account(&p->accepted[from], to);
			add_account(&p->accepted[to], from);
		}
	}
	free(popularity);
}

/* The members accept the owner, so that the group is not an invitation. */
static void generate_group(struct population *p, struct group *g, uint32_t size, struct rand *r)
{
	g->n_online = 1 + (size + ACCOUNTS_PER_ONLINE - 2) / ACCOUNTS_PER_ONLINE;
	while (g->members.n < g->n_online)
		add_account(&g->members, (uint32_t)rand_below(r, p->n_online));
	while (g->members.n < size)
		add_account(&g->members,
			    p->n_online + (uint32_t)rand_below(r, p->n_accounts - p->n_online));
	for (uint32_t i = 1; i < size; i++)
		add_account(&p->accepted[g->members.at[i]], g->members.at[0]);
}

void population_generate(struct population *p, uint32_t n_accounts, uint64_t seed)
{
	struct rand r;
	double sum = 0;

	rand_seeded(&r, seed);
	*p = (struct population){ .n_accounts = n_accounts,
				  .n_online = n_accounts / ACCOUNTS_PER_ONLINE };
	p->n_groups = (p->n_online + ONLINE_PER_GROUP - 1) / ONLINE_PER_GROUP;
	p->users = xcalloc(n_accounts, sizeof *p->users);
	p->accepted = xcalloc(n_accounts, sizeof *p->accepted);
	p->contacts = xcalloc(p->n_online, sizeof *p->contacts);
	p->groups = xcalloc(p->n_groups, sizeof *p->groups);
	p->activity = draw_weights(p->n_online, &r);
	for (uint32_t i = 0; i < CONTACTS_MAX; i++)
		p->closeness[i] = sum += 1.0 / (i + 1);
	generate_contacts(p, &r);
	/* The sizes are the quantiles of a Pareto distribution. Random ones would let the few
	 * largest groups change the cost of the workload from seed to seed. */
	for (uint32_t i = 0; i < p->n_groups; i++) {
		uint64_t size = (uint64_t)GROUP_MEMBERS_MIN * p->n_groups / (i + 1);

		generate_group(p, &p->groups[i], (uint32_t)min_u64(size, GROUPSTATE_MEMBERS_MAX),
			       &r);
	}
}

void population_release(struct population *p)
{
	for (uint32_t i = 0; i < p->n_accounts; i++)
		free(p->accepted[i].at);
	for (uint32_t i = 0; i < p->n_online; i++)
		free(p->contacts[i].at);
	for (uint32_t i = 0; i < p->n_groups; i++)
		free(p->groups[i].members.at);
	users_free(p->users, p->n_accounts);
	free(p->accepted);
	free(p->contacts);
	free(p->groups);
	free(p->activity);
}

struct route population_pick_route(const struct population *p, struct rand *r)
{
	const struct account_set *contacts;
	struct route route = { 0 };

	if (rand_permille(r, GROUP_MESSAGE_PERMILLE)) {
		route.group = &p->groups[rand_below(r, p->n_groups)];
		route.from = route.group->members.at[rand_below(r, route.group->n_online)];
		return route;
	}
	route.from = pick_weighted(p->activity, p->n_online, r);
	contacts = &p->contacts[route.from];
	route.to = contacts->at[pick_weighted(p->closeness, contacts->n, r)];
	return route;
}
