/* Times the event loop, the journal, and probes of the disk's threads. See delay_probe.h. */
#include "base/alloc.h"
#include "base/minmax.h"
#include "consensus/health/delay_probe.h"
#include "consensus/health/link_health.h"
#include "consensus/runtime/loop.h"
#include "consensus/runtime/node_core.h"

#define PROBE_INTERVAL_US 1000000
/* A measurement stands until the next one, so one above SUSPECT_US is repeated sooner. */
#define SUSPECT_US 4000
#define SUSPECT_INTERVAL_US 300000
#define BUSY_US 1000000 /* after a write, the loop is timed at the finest granularity */
#define JOB_MAX_US 60000000
#define FLUSH_MAX_US 10000000

/* A job that only measures how long one of the disk's threads takes to complete it. */
struct thread_probe {
	struct node *node;
	struct disk_work work;
	bool running;
	uint64_t started_us, elapsed_us;
};

struct delay_probe {
	struct node *node;
	struct thread_probe read, background, flush;
	uint64_t deadline_ms;
	uint64_t cpu_us; /* of the loop's thread, at the last timer */
	/* The longest lateness of a timer since the last sample, with and without the time in which
	 * the loop was computing. A busy loop is no fault. */
	uint64_t lag_us, stall_us;
};

static uint64_t now_us(const struct node *n)
{
	return clock_us(node_env(n)->clock);
}

static uint64_t subtract(uint64_t a, uint64_t b)
{
	return a > b ? a - b : 0;
}

struct delay_probe *delay_probe_new(struct node *n)
{
	struct delay_probe *p = xcalloc(1, sizeof *p);

	p->node = p->read.node = p->background.node = p->flush.node = n;
	p->deadline_ms = UINT64_MAX;
	return p;
}

/* ---- Event loop -------------------------------------------------------------------------- */

uint64_t delay_probe_deadline_ms(const struct delay_probe *p)
{
	return p->deadline_ms;
}

void delay_probe_timer(struct delay_probe *p, uint64_t due_ms, uint64_t now_ms)
{
	const struct node_env *env = node_env(p->node);
	uint64_t cpu_us = env->thread_cpu_us ? env->thread_cpu_us() : 0;
	uint64_t late_us = (now_ms - due_ms) * 1000;
	struct journal_timing journal = journal_timing(node_journal(p->node));
	bool busy = journal.completed_us && now_ms * 1000 < journal.completed_us + BUSY_US;

	p->lag_us = max_u64(p->lag_us, late_us);
	p->stall_us = max_u64(p->stall_us, subtract(late_us, cpu_us - p->cpu_us));
	p->cpu_us = cpu_us;
	p->deadline_ms = busy ? now_ms - now_ms % NODE_TICK_MS + NODE_TICK_MS : UINT64_MAX;
}

/* ---- Disk -------------------------------------------------------------------------------- */

static void run_nothing(struct disk_work *w)
{
	(void)w;
}

static void on_probe_done(struct disk_work *w)
{
	struct thread_probe *probe = w->arg;

	probe->running = false;
	probe->elapsed_us = now_us(probe->node) - probe->started_us;
	node_work_finished(probe->node);
}

static uint64_t probe_delay_us(const struct thread_probe *probe)
{
	return max_u64(probe->elapsed_us,
		       probe->running ? now_us(probe->node) - probe->started_us : 0);
}

static void start_probe(struct thread_probe *probe, void (*run)(struct disk_work *w),
			void (*submit)(struct disk *d, struct disk_work *w))
{
	struct node *n = probe->node;
	uint64_t interval_us = probe->elapsed_us > SUSPECT_US ? SUSPECT_INTERVAL_US :
								PROBE_INTERVAL_US;

	if (probe->running || now_us(n) < probe->started_us + interval_us)
		return;
	probe->running = true;
	probe->started_us = now_us(n);
	probe->work = (struct disk_work){ .run = run, .done = on_probe_done, .arg = probe };
	node_loop(n)->helper_jobs++; /* a shutdown waits for it */
	submit(node_env(n)->disk, &probe->work);
}

void delay_probe_refresh_write(struct delay_probe *p)
{
	struct node *n = p->node;
	struct journal_timing journal = journal_timing(node_journal(n));

	if (!journal.started_us && !node_is_stopping(n) &&
	    now_us(n) >= journal.completed_us + SUSPECT_INTERVAL_US)
		journal_probe(node_journal(n));
}

static uint64_t write_delay_us(struct delay_probe *p)
{
	struct journal_timing journal = journal_timing(node_journal(p->node));

	if (journal.started_us)
		return max_u64(journal.elapsed_us, now_us(p->node) - journal.started_us);
	if (journal.elapsed_us > SUSPECT_US)
		delay_probe_refresh_write(p);
	return journal.elapsed_us;
}

bool delay_probe_background_matters(const struct delay_probe *p)
{
	struct journal *journal = node_journal(p->node);

	return probe_delay_us(&p->background) > JOB_MAX_US ||
	       probe_delay_us(&p->flush) > FLUSH_MAX_US || journal_nearly_full(journal) ||
	       journal_timing(journal).waits_for_space ||
	       node_loop(p->node)->store_full_us > p->background.started_us;
}

/* ---- Samples ----------------------------------------------------------------------------- */

/* One lossy link does not show which of its ends is at fault. */
static uint64_t network_delay_us(const struct node *n)
{
	unsigned links = 0, lossy = 0;

	FOREACH_NODE(id, node_connected_nodes(n)) {
		links++;
		lossy += link_get(n, node_id(n), id) == LINK_LOSSY;
	}
	return lossy > 1 && 2 * lossy > links ? LINK_LOSSY_DELAY_US : 0;
}

void delay_probe_sample(struct delay_probe *p, uint32_t delay_us[HEALTH_OK])
{
	struct node *n = p->node;
	const struct disk_ops *disk = node_env(n)->disk->ops;
	uint64_t job_us = max_u64(probe_delay_us(&p->background), probe_delay_us(&p->flush));
	/* The loop notices the completion of a disk operation as late as it runs its timers. */
	const uint64_t delays[HEALTH_OK] = {
		[HEALTH_LOOP] = p->stall_us,
		[HEALTH_WRITE] = subtract(write_delay_us(p), p->lag_us),
		[HEALTH_READ] = subtract(probe_delay_us(&p->read), p->lag_us),
		[HEALTH_BACKGROUND] = subtract(job_us, p->lag_us),
		[HEALTH_NETWORK] = network_delay_us(n),
	};

	for (unsigned i = 0; i < HEALTH_OK; i++)
		delay_us[i] = (uint32_t)min_u64(delays[i], UINT32_MAX);
	p->lag_us = p->stall_us = 0;
	if (node_is_stopping(n))
		return;
	start_probe(&p->read, NULL, disk->probe_read);
	start_probe(&p->background, run_nothing, disk->work);
	if (disk->after_flushes)
		start_probe(&p->flush, NULL, disk->after_flushes);
}
