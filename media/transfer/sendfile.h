/* Sends a media download to a socket with sendfile(2). The call runs on an I/O worker, so a slow
 * disk does not block the event loop. */
#ifndef QUIPU_MEDIA_TRANSFER_SENDFILE_H
#define QUIPU_MEDIA_TRANSFER_SENDFILE_H

#include "media/store/io_workers.h"

#define SENDFILE_STEP_MAX (8u << 20) /* bytes per step, so that other jobs can use the worker */

struct sendfile_job;

/* Creates a job with duplicates of `file` and the non-blocking socket `sock`. done() runs on
 * the event loop after each step. */
struct sendfile_job *sendfile_job_new(struct io_workers *workers, int file, int sock,
				      void (*done)(void *arg), void *arg);

/* Starts a step that sends up to `n` bytes from `offset`. It ends early if the socket is full. */
void sendfile_job_step(struct sendfile_job *job, uint64_t offset, uint64_t n);

/* Returns the bytes sent in the last step. Sets *failed if the connection or the file failed. */
uint64_t sendfile_job_result(const struct sendfile_job *job, bool *failed);

/* Frees the job, which may be NULL or running. done() is not called afterwards. */
void sendfile_job_free(struct sendfile_job *job);

#endif
