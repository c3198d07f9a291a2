/* See task.h. */
#include "tests/system/task.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/minmax.h"

#include <stdlib.h>
#include <ucontext.h>

#define STACK_SIZE (2u << 20)
#define POLL_MIN_US (2 * MS)
#define POLL_MAX_US (100 * MS)

struct task {
	struct sim *sim;
	ucontext_t context, scheduler;
	void (*fn)(void *arg);
	void *arg, *stack;
	bool finished;
};

static struct task *current;

static void run_current(void)
{
	current->fn(current->arg);
	current->finished = true;
}

static void resume(void *arg)
{
	struct task *t = arg;

	current = t;
	AZ(swapcontext(&t->scheduler, &t->context));
	current = NULL;
	if (!t->finished)
		return;
	free(t->stack);
	free(t);
}

void task_start(struct sim *sim, void (*fn)(void *arg), void *arg)
{
	struct task *t = xmalloc(sizeof *t);

	*t = (struct task){ .sim = sim, .fn = fn, .arg = arg, .stack = xmalloc(STACK_SIZE) };
	AZ(getcontext(&t->context));
	t->context.uc_stack = (stack_t){ .ss_sp = t->stack, .ss_size = STACK_SIZE };
	t->context.uc_link = &t->scheduler;
	makecontext(&t->context, run_current, 0);
	sim_after(sim, -1, 0, resume, t);
}

void task_sleep(uint64_t us)
{
	AN(current);
	sim_after(current->sim, -1, us, resume, current);
	AZ(swapcontext(&current->context, &current->scheduler));
}

bool task_until(bool (*ready)(void *arg), void *arg, uint64_t timeout_us)
{
	/* The delays are added up, because sim_skip() must not count as waiting. */
	for (uint64_t waited = 0, delay; !ready(arg); waited += delay) {
		if (waited >= timeout_us)
			return false;
		delay = min_u64(POLL_MIN_US + waited / 8, POLL_MAX_US);
		task_sleep(delay);
	}
	return true;
}
