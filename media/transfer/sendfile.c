/* Runs sendfile(2) for a media download on an I/O worker. A job that is freed while the worker runs
 * is released by its completion callback. */
#include "base/alloc.h"
#include "base/assert.h"
#include "media/transfer/sendfile.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/sendfile.h>
#include <unistd.h>

struct sendfile_job {
	struct disk_work work;
	struct io_workers *workers;
	int file, sock;
	uint64_t offset, requested, sent;
	bool running, failed, cancelled;
	void (*done)(void *arg);
	void *arg;
};

static void run_sendfile(struct disk_work *w)
{
	struct sendfile_job *job = w->arg;
	off_t offset = (off_t)job->offset;

	while (!job->failed && job->sent < job->requested) {
		ssize_t n = sendfile(job->sock, job->file, &offset,
				     (size_t)(job->requested - job->sent));

		if (n > 0)
			job->sent += (uint64_t)n;
		else if (n < 0 && errno == EAGAIN)
			break;
		else if (!n || errno != EINTR)
			job->failed = true;
	}
}

static void release_job(struct sendfile_job *job)
{
	if (job->file >= 0)
		close(job->file);
	if (job->sock >= 0)
		close(job->sock);
	free(job);
}

static void on_worker_done(struct disk_work *w)
{
	struct sendfile_job *job = w->arg;

	job->running = false;
	if (job->cancelled)
		release_job(job);
	else
		job->done(job->arg);
}

struct sendfile_job *sendfile_job_new(struct io_workers *workers, int file, int sock,
				      void (*on_done)(void *arg), void *arg)
{
	struct sendfile_job *job = xcalloc(1, sizeof *job);

	job->work = (struct disk_work){ .run = run_sendfile, .done = on_worker_done, .arg = job };
	job->workers = workers;
	job->file = fcntl(file, F_DUPFD_CLOEXEC, 3);
	job->sock = fcntl(sock, F_DUPFD_CLOEXEC, 3);
	job->failed = job->file < 0 || job->sock < 0;
	job->done = on_done;
	job->arg = arg;
	return job;
}

void sendfile_job_step(struct sendfile_job *job, uint64_t offset, uint64_t n)
{
	AN(!job->running && !job->cancelled);
	job->offset = offset;
	job->requested = n < SENDFILE_STEP_MAX ? n : SENDFILE_STEP_MAX;
	job->sent = 0;
	job->running = true;
	io_workers_submit_any(job->workers, &job->work);
}

uint64_t sendfile_job_result(const struct sendfile_job *job, bool *failed)
{
	*failed = job->failed;
	return job->sent;
}

void sendfile_job_free(struct sendfile_job *job)
{
	if (!job)
		return;
	job->cancelled = true;
	if (!job->running)
		release_job(job);
}
