/* Runs the socket calls and the TLS of offloaded peer connections. See peer_thread.h.
 *
 * Each round of the thread exchanges data with the main loop under the mutex. It then writes at
 * most one burst per connection, polls, and reads once per connection, all without the mutex. */
#include "base/alloc.h"
#include "base/list.h"
#include "base/server/metric.h"
#include "consensus/transport/peer_thread.h"

#include <errno.h>
#include <poll.h>
#include <stdlib.h>
#include <sys/eventfd.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <unistd.h>

struct peer_offload {
	struct peer_thread *thread;
	struct peer_queue *queue;
	uint64_t flushed_bytes; /* the main loop's: queue->put_bytes at the last flush */
	_Atomic size_t unsent;	/* the thread publishes the rest of `out` */
	/* Protected by the mutex. */
	struct buf received;
	bool flushed; /* the batch that is being filled is due */
	bool failed;  /* `error` is final */
	bool stopping, released;
	/* Used by the thread, from its first exchange until it sets `released`. */
	struct list link;
	int fd;
	struct tls *tls;
	struct buf decrypted, out;
	size_t out_at; /* bytes of `out` that are written */
	bool may_read, has_next_batch;
	struct err error;
};

struct peer_thread {
	uv_thread_t id;
	uv_async_t *main_wakeup;
	int wakeup_fd;
	unsigned n_offloads; /* used by the main loop */
	uv_mutex_t mutex;
	uv_cond_t exchanged;
	/* Protected by the mutex. */
	struct list added;
	bool woken;   /* wakeup_fd was signaled after the last exchange */
	bool checked; /* likewise for peer_thread_check() */
	bool stopping;
	/* Used by the thread. */
	struct list offloads;
	struct buf poll_fds; /* wakeup_fd, followed by one struct pollfd per offload */
	uint8_t read_buffer[PEER_READ_BYTES], record_buffer[TLS_RECORD_MAX];
};

/* Appends `from` to `to` and empties it. Copies nothing if `to` is empty. */
static void move_bytes(struct buf *to, struct buf *from)
{
	struct buf empty = *to;

	if (!from->len)
		return;
	if (to->len) {
		buf_put(to, from->data, from->len);
		buf_clear(from);
	} else {
		*to = *from;
		*from = empty;
	}
}

/* ---- The peer thread --------------------------------------------------------------------- */

/* Returns true if there is a new result for the main loop. */
static bool exchange_offload(struct peer_offload *o)
{
	bool has_result = o->decrypted.len || (o->error.code && !o->failed);

	move_bytes(&o->received, &o->decrypted);
	o->failed = o->error.code != 0;
	o->may_read = o->received.len < PEER_READ_AHEAD_MAX;
	if (o->flushed && peer_queue_next_batch(o->queue))
		o->flushed = false;
	o->has_next_batch = o->flushed;
	o->released = o->stopping;
	if (o->released)
		list_remove(&o->link);
	return has_result;
}

/* Returns false when the thread must stop. */
static bool exchange(struct peer_thread *t)
{
	bool has_result = false, stopping;
	struct list *link;

	uv_mutex_lock(&t->mutex);
	while ((link = list_pop(&t->added)))
		list_append(&t->offloads, link);
	LIST_FOREACH_SAFE(it, &t->offloads)
		has_result |= exchange_offload(container_of(it, struct peer_offload, link));
	t->woken = t->checked = false;
	stopping = t->stopping;
	uv_mutex_unlock(&t->mutex);
	uv_cond_signal(&t->exchanged);
	if (has_result)
		uv_async_send(t->main_wakeup);
	return !stopping;
}

static void write_burst(struct peer_offload *o)
{
	ssize_t n;

	if (!o->out.len) {
		if (peer_queue_encrypt(o->queue, o->tls, o->thread->record_buffer, &o->out,
				       &o->error))
			return;
		o->unsent = o->out.len;
		/* A sender may be waiting for the queue to shrink. */
		if (o->out.len >= PEER_BURST_BYTES)
			uv_async_send(o->thread->main_wakeup);
	}
	if (!o->out.len)
		return;
	metric_add(M_PEER_WRITES, 1);
	n = send(o->fd, o->out.data + o->out_at, o->out.len - o->out_at, MSG_NOSIGNAL);
	if (n >= 0)
		o->out_at += (size_t)n;
	else if (errno != EAGAIN && errno != EINTR)
		err_set(&o->error, ERR_CLOSED, "cannot write to the peer: %s", uv_strerror(-errno));
	if (o->out_at == o->out.len)
		o->out_at = o->out.len = 0;
	o->unsent = o->out.len - o->out_at;
}

static void read_once(struct peer_offload *o)
{
	uint8_t *p = o->thread->read_buffer;
	ssize_t n = recv(o->fd, p, PEER_READ_BYTES, 0);

	if (n > 0 && o->tls)
		tls_feed(o->tls, p, (size_t)n, &o->decrypted, &o->out, &o->error);
	else if (n > 0)
		buf_put(&o->decrypted, p, (size_t)n);
	else if (n == 0)
		err_set(&o->error, ERR_CLOSED, "closed by the peer");
	else if (errno != EAGAIN && errno != EINTR)
		err_set(&o->error, ERR_CLOSED, "cannot read from the peer: %s",
			uv_strerror(-errno));
}

/* poll() reports the errors of a socket even without events, so such a socket is left out. */
static struct pollfd poll_request(const struct peer_offload *o)
{
	bool has_output = o->out.len || o->has_next_batch || peer_queue_is_draining(o->queue);
	short events = (short)((o->may_read ? POLLIN : 0) | (has_output ? POLLOUT : 0));

	if (!events || o->error.code)
		return (struct pollfd){ .fd = -1 };
	return (struct pollfd){ .fd = o->fd, .events = events };
}

static void write_and_read(struct peer_thread *t)
{
	struct pollfd request = { .fd = t->wakeup_fd, .events = POLLIN }, *fd;
	int timeout_ms = -1;
	eventfd_t ignored;

	buf_clear(&t->poll_fds);
	buf_put(&t->poll_fds, &request, sizeof request);
	LIST_FOREACH(it, &t->offloads) {
		struct peer_offload *o = container_of(it, struct peer_offload, link);

		if (!o->error.code) {
			write_burst(o);
			if (o->error.code)
				timeout_ms = 0;
		}
		request = poll_request(o);
		buf_put(&t->poll_fds, &request, sizeof request);
	}
	fd = (void *)t->poll_fds.data;
	if (poll(fd, t->poll_fds.len / sizeof *fd, timeout_ms) <= 0)
		return;
	if (fd->revents)
		eventfd_read(t->wakeup_fd, &ignored);
	LIST_FOREACH(it, &t->offloads) {
		fd++;
		if (fd->events & POLLIN && fd->revents & ~POLLOUT)
			read_once(container_of(it, struct peer_offload, link));
	}
}

static void run_thread(void *arg)
{
	struct peer_thread *t = arg;

	prctl(PR_SET_NAME, "peer-io");
	while (exchange(t))
		write_and_read(t);
}

/* ---- The main loop ----------------------------------------------------------------------- */

/* The thread needs the mutex as soon as it wakes, so the mutex is released first. */
static void unlock_and_wake(struct peer_thread *t)
{
	bool was_woken = t->woken;

	t->woken = true;
	uv_mutex_unlock(&t->mutex);
	if (!was_woken)
		AZ(eventfd_write(t->wakeup_fd, 1));
}

static void free_thread(struct peer_thread *t)
{
	if (t->wakeup_fd >= 0)
		close(t->wakeup_fd);
	uv_cond_destroy(&t->exchanged);
	uv_mutex_destroy(&t->mutex);
	buf_release(&t->poll_fds);
	free(t);
}

int peer_thread_open(struct peer_thread **out, uv_async_t *main_wakeup, struct err *e)
{
	struct peer_thread *t = xcalloc(1, sizeof *t);
	int rv;

	t->main_wakeup = main_wakeup;
	list_init(&t->added);
	list_init(&t->offloads);
	AZ(uv_mutex_init(&t->mutex));
	AZ(uv_cond_init(&t->exchanged));
	t->wakeup_fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
	rv = t->wakeup_fd < 0 ? errno : -uv_thread_create(&t->id, run_thread, t);
	if (!rv) {
		*out = t;
		return 0;
	}
	free_thread(t);
	return err_errno(e, rv, "cannot start the thread for peer connections");
}

void peer_thread_close(struct peer_thread *t)
{
	if (!t)
		return;
	AZ(t->n_offloads);
	uv_mutex_lock(&t->mutex);
	t->stopping = true;
	unlock_and_wake(t);
	AZ(uv_thread_join(&t->id));
	free_thread(t);
}

void peer_thread_check(struct peer_thread *t)
{
	if (!t->n_offloads)
		return;
	uv_mutex_lock(&t->mutex);
	while (t->checked)
		uv_cond_wait(&t->exchanged, &t->mutex);
	t->checked = true;
	unlock_and_wake(t);
}

struct peer_offload *peer_offload_start(struct peer_thread *t, int fd, struct tls *tls,
					struct peer_queue *queue)
{
	struct peer_offload *o = xmalloc(sizeof *o);

	*o = (struct peer_offload){ .thread = t, .queue = queue, .fd = fd, .tls = tls };
	t->n_offloads++;
	metric_add(M_PEER_OFFLOADED, 1);
	uv_mutex_lock(&t->mutex);
	list_append(&t->added, &o->link);
	unlock_and_wake(t);
	return o;
}

int peer_offload_stop(struct peer_offload *o, struct buf *plain, struct buf *unsent, struct err *e)
{
	struct peer_thread *t = o->thread;
	int rv;

	uv_mutex_lock(&t->mutex);
	o->stopping = true;
	unlock_and_wake(t);
	uv_mutex_lock(&t->mutex);
	while (!o->released)
		uv_cond_wait(&t->exchanged, &t->mutex);
	uv_mutex_unlock(&t->mutex);
	t->n_offloads--;
	metric_sub(M_PEER_OFFLOADED, 1);
	rv = peer_offload_receive(o, plain, e);
	if (o->out.len)
		buf_put(unsent, o->out.data + o->out_at, o->out.len - o->out_at);
	buf_release(&o->received);
	buf_release(&o->decrypted);
	buf_release(&o->out);
	free(o);
	return rv;
}

void peer_offload_lock(struct peer_offload *o)
{
	if (o)
		uv_mutex_lock(&o->thread->mutex);
}

void peer_offload_unlock(struct peer_offload *o)
{
	if (o)
		uv_mutex_unlock(&o->thread->mutex);
}

size_t peer_offload_unsent(const struct peer_offload *o)
{
	return o ? o->unsent : 0;
}

void peer_offload_flush(struct peer_offload *o)
{
	if (o->flushed_bytes == o->queue->put_bytes)
		return;
	o->flushed_bytes = o->queue->put_bytes;
	peer_offload_lock(o);
	o->flushed = true;
	unlock_and_wake(o->thread);
}

int peer_offload_receive(struct peer_offload *o, struct buf *plain, struct err *e)
{
	bool was_full, failed;

	peer_offload_lock(o);
	was_full = o->received.len >= PEER_READ_AHEAD_MAX;
	failed = o->failed;
	move_bytes(plain, &o->received);
	if (was_full)
		unlock_and_wake(o->thread);
	else
		peer_offload_unlock(o);
	if (!failed)
		return 0;
	*e = o->error;
	return e->code;
}
