/* Runs each shard loop, which applies committed Raft entries, on a thread of its own. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/list.h"
#include "base/server/metric.h"
#include "consensus/shard/shard_threads.h"

#include <stdlib.h>
#include <sys/prctl.h>
#include <uv.h>

struct shard_thread {
	uv_thread_t id;
	uv_async_t *main_wakeup;
	uv_mutex_t mutex; /* protects the remaining fields */
	uv_cond_t started, finished;
	struct shard_loop *loop;
	bool has_job, stopping;
};

struct thread_set {
	struct shard_threads base;
	uv_async_t main_wakeup;
	struct shard_thread thread[];
};

static struct shard_thread *thread_at(struct shard_threads *threads, unsigned index)
{
	return &container_of(threads, struct thread_set, base)->thread[index];
}

/* Returns NULL when the thread must stop. */
static struct shard_loop *next_job(struct shard_thread *t)
{
	struct shard_loop *loop;

	uv_mutex_lock(&t->mutex);
	uv_cond_signal(&t->finished);
	while (!t->has_job && !t->stopping)
		uv_cond_wait(&t->started, &t->mutex);
	loop = t->has_job ? t->loop : NULL;
	t->has_job = false;
	uv_mutex_unlock(&t->mutex);
	return loop;
}

static void run_thread(void *arg)
{
	struct shard_thread *t = arg;

	prctl(PR_SET_NAME, "shard-loop");
	metric_set(M_EVENT_LOOPS, 1);
	for (struct shard_loop *loop; (loop = next_job(t));) {
		shard_loop_run(loop);
		uv_async_send(t->main_wakeup);
	}
}

static void start_job(struct shard_threads *threads, unsigned index, struct shard_loop *loop)
{
	struct shard_thread *t = thread_at(threads, index);

	uv_mutex_lock(&t->mutex);
	t->loop = loop;
	t->has_job = true;
	uv_mutex_unlock(&t->mutex);
	uv_cond_signal(&t->started);
}

static void wait_for_job(struct shard_threads *threads, unsigned index)
{
	struct shard_thread *t = thread_at(threads, index);

	uv_mutex_lock(&t->mutex);
	while (shard_loop_is_running(t->loop))
		uv_cond_wait(&t->finished, &t->mutex);
	uv_mutex_unlock(&t->mutex);
}

static void release_thread(struct shard_thread *t)
{
	uv_cond_destroy(&t->started);
	uv_cond_destroy(&t->finished);
	uv_mutex_destroy(&t->mutex);
}

int shard_threads_open(struct shard_threads **out, void *main_loop, unsigned count, struct err *e)
{
	struct thread_set *set = xcalloc(1, sizeof *set + count * sizeof set->thread[0]);

	*out = &set->base;
	set->base = (struct shard_threads){ .start = start_job, .wait = wait_for_job };
	AZ(uv_async_init(main_loop, &set->main_wakeup, NULL));
	for (struct shard_thread *t = set->thread; t < set->thread + count; t++) {
		int rv;

		t->main_wakeup = &set->main_wakeup;
		AZ(uv_mutex_init(&t->mutex));
		AZ(uv_cond_init(&t->started));
		AZ(uv_cond_init(&t->finished));
		rv = uv_thread_create(&t->id, run_thread, t);
		if (rv) {
			release_thread(t);
			return err_errno(e, -rv, "cannot start %u shard loops (node.loops)", count);
		}
		set->base.count++;
	}
	return 0;
}

static void on_closed(uv_handle_t *wakeup)
{
	free(container_of(wakeup, struct thread_set, main_wakeup));
}

void shard_threads_close(struct shard_threads *threads)
{
	if (!threads)
		return;
	for (unsigned i = 0; i < threads->count; i++) {
		struct shard_thread *t = thread_at(threads, i);

		uv_mutex_lock(&t->mutex);
		t->stopping = true;
		uv_cond_signal(&t->started);
		uv_mutex_unlock(&t->mutex);
		AZ(uv_thread_join(&t->id));
		release_thread(t);
	}
	uv_close((uv_handle_t *)&container_of(threads, struct thread_set, base)->main_wakeup,
		 on_closed);
}
