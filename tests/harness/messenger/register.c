/* Creates a generated population in a cluster. The REST calls block, so many threads make them. */
#include "base/alloc.h"
#include "base/assert.h"
#include "tests/harness/messenger/population.h"
#include "tools/quipu-bench/generator/report.h"
#include "tools/quipu-bench/generator/setup.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>

#define THREADS 64
#define RETRIES 20

/* One call of run_item() for each index below `n`. */
struct phase {
	const struct options *o;
	struct population *population;
	struct setup_signer **owners; /* per online account; NULL unless it owns a group */
	int (*run_item)(const struct phase *phase, struct setup_client *client, uint32_t i,
			struct err *e);
	uint32_t n;
	atomic_uint next;
	atomic_bool failed;
	struct err *e; /* written by the thread that sets `failed` */
};

static int register_account(const struct phase *phase, struct setup_client *client, uint32_t i,
			    struct err *e)
{
	const struct population *p = phase->population;
	struct setup_signer unused, *owner = i < p->n_online ? phase->owners[i] : NULL;
	int rv = setup_identity(client, &p->users[i], owner ? owner : &unused, e);

	for (uint32_t k = 0; k < p->accepted[i].n && !rv; k++)
		rv = setup_contact(client, &p->users[i], p->users[p->accepted[i].at[k]].account,
				   false, e);
	return rv;
}

static int register_group(const struct phase *phase, struct setup_client *client, uint32_t i,
			  struct err *e)
{
	struct population *p = phase->population;
	struct group *g = &p->groups[i];
	struct user *members = xcalloc(g->members.n, sizeof *members);
	struct groupstate *state = xcalloc(1, sizeof *state);
	int rv;

	for (uint32_t k = 0; k < g->members.n; k++)
		members[k] = p->users[g->members.at[k]];
	rv = setup_group(client, members, phase->owners[g->members.at[0]], members + 1,
			 g->members.n - 1, state, e);
	g->id = state->group;
	g->epoch = state->epoch;
	free(state);
	free(members);
	return rv;
}

static void *run_items(void *arg)
{
	struct phase *phase = arg;
	struct setup_client client;
	struct err e;
	uint32_t i;

	setup_open(&client, phase->o->gateways, phase->o->ca);
	client.retries = RETRIES;
	while (!atomic_load(&phase->failed) && (i = atomic_fetch_add(&phase->next, 1)) < phase->n)
		if (phase->run_item(phase, &client, i, &e) &&
		    !atomic_exchange(&phase->failed, true))
			*phase->e = e;
	setup_close(&client);
	return NULL;
}

static int run_phase(struct phase *phase)
{
	pthread_t threads[THREADS];

	atomic_store(&phase->next, 0);
	for (unsigned i = 0; i < THREADS; i++)
		AZ(pthread_create(&threads[i], NULL, run_items, phase));
	for (unsigned i = 0; i < THREADS; i++)
		pthread_join(threads[i], NULL);
	return atomic_load(&phase->failed) ? phase->e->code : 0;
}

int population_register(struct population *p, const struct options *o, struct err *e)
{
	struct phase phase = { o, p, .e = e };
	int rv;

	log_progress(o, "messenger: creating %u accounts", p->n_accounts);
	rv = users_create(o, p->users, p->n_accounts, e);
	if (rv)
		return rv;
	phase.owners = xcalloc(p->n_online, sizeof(struct setup_signer *));
	for (uint32_t i = 0; i < p->n_groups; i++) {
		struct setup_signer **owner = &phase.owners[p->groups[i].members.at[0]];

		if (!*owner)
			*owner = xcalloc(1, sizeof **owner);
	}
	log_progress(o, "messenger: publishing device lists and contacts");
	phase.run_item = register_account;
	phase.n = p->n_accounts;
	rv = run_phase(&phase);
	if (!rv) {
		log_progress(o, "messenger: creating %u groups", p->n_groups);
		phase.run_item = register_group;
		phase.n = p->n_groups;
		rv = run_phase(&phase);
	}
	for (uint32_t i = 0; i < p->n_online; i++)
		free(phase.owners[i]);
	free(phase.owners);
	return rv;
}
