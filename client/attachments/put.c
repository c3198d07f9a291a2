/* Uploads one object: performs the requests that tus.c asks for, one at a time. */
#include "client/attachments/files.h"
#include "client/attachments/put.h"
#include "client/attachments/transfers.h"
#include "client/attachments/tus.h"

#define OPEN_RETRY_MS 2000

void put_start(struct put *p, uint64_t file, const struct attachment *a, const uint8_t *object)
{
	put_stop(p);
	*p = (struct put){ .q = p->q, .on_progress = p->on_progress, .file = file };
	tus_init(&p->tus, attachment_encrypted_len(a->len), a->digest, object, p->q->rand);
}

/* A random idempotency key keeps a delayed deletion from hitting a later copy of the object. */
void put_start_backup(struct put *p, uint64_t file, const uint8_t *data, uint64_t size,
		      const uint8_t digest[SHA256_LEN], const uint8_t *object)
{
	uint8_t random[16];

	put_stop(p);
	*p = (struct put){ .q = p->q, .file = file, .data = data };
	tus_init(&p->tus, size, digest, object, p->q->rand);
	rand_fill(p->q->rand, random, sizeof random);
	tus_replace(&p->tus, random);
	p->tus.backup = true;
}

void put_stop(struct put *p)
{
	stream_cancel(p->q, &p->request);
	local_file_close(&p->source);
	prim_wipe_buf(&p->token);
}

static bool read_body(void *arg, void *out, size_t n)
{
	struct put *p = arg;

	if (p->file)
		p->unreadable = local_file_read(p->source, p->offset, out, n, NULL) != 0;
	else
		memcpy(out, p->data + p->offset, n);
	p->offset += n;
	stream_on_progress(p->q, &p->request);
	if (p->unreadable)
		runtime_wake(p->q);
	return !p->unreadable;
}

static void on_sent(void *arg, uint64_t n)
{
	struct put *p = arg;

	if (p->on_progress)
		p->on_progress(p, p->tus.offset + n);
}

static void on_response(void *arg, const struct client_response *response, const char *error)
{
	/* After a handover, the request of the previous holder locks the upload for a moment. */
	bool locked = response && response->status == 423;
	struct put *p = arg;

	p->request.handle = NULL;
	tus_on_response(&p->tus, response);
	if (response && runtime_stop_if_removed(p->q, response->status, p->tus.problem))
		return;
	p->retry = attachments_retry_after(p->q, p->tus.wait_ms);
	if (response && response->status == 401) {
		runtime_token_rejected(p->q, (const char *)p->token.data);
	} else if (!p->tus.wait_ms) {
		p->warned = false;
		on_sent(p, 0);
	} else if (!p->warned && !locked && !p->unreadable && !p->tus.backup &&
		   p->tus.state != TUS_REJECTED) {
		p->warned = true;
		runtime_warn(p->q, QUIPU_ERR_NETWORK, "upload-interrupted",
			     "upload interrupted (%s); trying again",
			     response ? p->tus.problem : error);
	}
	runtime_wake(p->q);
}

static void send_request(struct put *p)
{
	struct attachment_stream stream = { .done = on_response, .arg = p };
	struct client_request request;

	prim_wipe_buf(&p->token);
	buf_printf(&p->token, "%s%c", runtime_token(p->q), 0);
	tus_next_request(&p->tus, &request);
	request.token = (const char *)p->token.data;
	if (p->tus.state == TUS_SEND) {
		stream.read_body = read_body;
		stream.on_sent = on_sent;
		p->offset = p->tus.offset;
	}
	stream_start(p->q, &p->request, &request, &stream);
}

/* Returns true if the file can be read. */
static bool open_source(struct put *p)
{
	uint64_t size;
	struct err e;
	int rv;

	if (!p->source)
		p->source = local_file_open(p->q, p->file, false);
	rv = local_file_ready(p->source, &size, &e);
	p->unreadable = rv == ERR_NOT_FOUND || (!rv && size != p->tus.len);
	if (rv && rv != ERR_AGAIN && !p->unreadable) {
		/* The process may be out of file descriptors. */
		local_file_close(&p->source);
		p->retry = attachments_retry_after(p->q, OPEN_RETRY_MS);
		attachments_may_retry(p->q, &p->retry);
	}
	return !rv && !p->unreadable;
}

int put_poll(struct put *p, struct quipu_error *error)
{
	if (stream_cancel_if_dead(p->q, &p->request))
		on_response(p, NULL, "the connection is dead");
	if (p->request.handle && !p->unreadable)
		return QUIPU_ERR_BUSY;
	if (p->tus.state == TUS_DONE)
		return QUIPU_OK;
	if (p->tus.state == TUS_REJECTED)
		return runtime_fail(error, QUIPU_ERR_SERVER, p->tus.problem, "%s",
				    quipu_explain(p->tus.problem));
	if (!p->unreadable && attachments_may_retry(p->q, &p->retry) &&
	    (p->tus.state != TUS_SEND || !p->file || open_source(p)))
		send_request(p);
	if (p->unreadable)
		return runtime_fail(error, QUIPU_ERR_STORAGE, "damaged",
				    "its encrypted copy cannot be read");
	return QUIPU_ERR_BUSY;
}
