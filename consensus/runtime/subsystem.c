/* The interface between a node and its subsystems. A subsystem is a module, such as the disk
 * monitor, that keeps its own state and runs on the node's event loop. This file registers their
 * event handlers, and gives them access to the node's settings, journal and helper thread. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/server/logf.h"
#include "consensus/runtime/loop.h"
#include "consensus/runtime/owner.h"
#include "consensus/runtime/subsystem.h"

#include <stdlib.h>

struct node {
	struct node_modules modules; /* must be first; see node_modules() */
	struct node_config cfg;
	struct node_env env;
	struct journal *journal;
	struct node_loop *loop;
	struct subsystem subsystems[NODE_SUBSYSTEMS_MAX + 1];
	unsigned n_subsystems;
	enum node_phase phase;
	bool halted;
};

struct node *node_new(const struct node_config *cfg, const struct node_env *env,
		      struct node_modules **modules)
{
	struct node *n = xcalloc(1, sizeof *n);

	n->cfg = *cfg;
	n->env = *env;
	n->loop = xcalloc(1, sizeof *n->loop);
	*modules = &n->modules;
	return n;
}

void node_free(struct node *n)
{
	for (unsigned i = n->n_subsystems; i-- > 0;)
		if (n->subsystems[i].ops->close)
			n->subsystems[i].ops->close(n->subsystems[i].arg);
	buf_release(&n->loop->page);
	free(n->loop);
	free(n);
}

void node_set_clock(struct node *n, struct clock *clock)
{
	n->env.clock = clock;
}

void node_enter_phase(struct node *n, enum node_phase phase)
{
	if (n->phase < phase)
		n->phase = phase;
}

void node_halt(struct node *n)
{
	n->halted = true;
}

void node_fatal(struct node *n, const struct err *e)
{
	if (n->halted)
		return;
	n->halted = true;
	log_event(LOG_ERROR, "fatal", "code=%s reason=%s", err_name(e->code), log_quote(e->msg));
	n->env.fatal(n->env.fatal_arg, e);
}

static void on_journal_failure(void *arg, const struct err *e)
{
	node_fatal(arg, e);
}

int node_open_journal(struct node *n, struct err *e)
{
	return journal_open(&n->journal, n->env.disk, n->env.clock, &n->cfg.journal,
			    on_journal_failure, n, e);
}

uint64_t node_request_journal_purge(struct node *n)
{
	return journal_request_purge(n->journal);
}

bool node_journal_is_purged(const struct node *n, uint64_t mark)
{
	return journal_is_purged(n->journal, mark);
}

struct node_loop *node_loop(const struct node *n)
{
	return n->loop;
}

const struct subsystem *node_subsystems(const struct node *n)
{
	return n->subsystems;
}

void node_register(struct node *n, const struct subsystem_ops *ops, void *arg)
{
	AN(n->n_subsystems < NODE_SUBSYSTEMS_MAX);
	n->subsystems[n->n_subsystems++] = (struct subsystem){ ops, arg };
	n->subsystems[n->n_subsystems].ops = NULL;
}

void *node_next_subsystem(const struct node *n, const struct subsystem_ops *ops, unsigned *position)
{
	while (*position < n->n_subsystems) {
		const struct subsystem *s = &n->subsystems[(*position)++];

		if (s->ops == ops)
			return s->arg;
	}
	return NULL;
}

void node_unregister(struct node *n, void *arg)
{
	unsigned i, kept = 0;

	for (i = 0; i < n->n_subsystems; i++)
		if (n->subsystems[i].arg != arg)
			n->subsystems[kept++] = n->subsystems[i];
	n->n_subsystems = kept;
	n->subsystems[kept].ops = NULL;
	peer_table_unregister(n, arg);
}

bool node_is_worker(const struct node *n)
{
	return !n->cfg.id;
}

void node_request_poll(struct node *n)
{
	n->loop->poll_requested = true;
}

const struct node_config *node_config(const struct node *n)
{
	return &n->cfg;
}

const struct node_env *node_env(const struct node *n)
{
	return &n->env;
}

bool node_is_stopping(const struct node *n)
{
	return n->phase >= NODE_STOPPING;
}

uint64_t node_id(const struct node *n)
{
	return n->cfg.id;
}

uint64_t node_now_ms(const struct node *n)
{
	return clock_ms(n->env.clock);
}

bool node_is_draining(const struct node *n)
{
	return n->phase >= NODE_DRAINING;
}

bool node_is_detached(const struct node *n)
{
	return n->phase >= NODE_DETACHED;
}

bool node_is_halted(const struct node *n)
{
	return n->halted;
}

struct journal *node_journal(const struct node *n)
{
	return n->journal;
}

struct nodemeta *node_stored_meta(struct node *n)
{
	return &n->cfg.meta;
}

void node_request_tick(struct node *n)
{
	n->loop->next_tick_ms = 0;
}

void node_work_submit(struct node *n, struct disk_work *work)
{
	n->loop->helper_jobs++;
	n->env.disk->ops->work(n->env.disk, work);
}

void node_work_finished(struct node *n)
{
	n->loop->helper_jobs--;
}
