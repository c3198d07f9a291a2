/* The progress of an HTTP request through its transport. This is one state machine, with a file for
 * each way of moving a body: buffered (request.c), streamed (stream.c) and direct (direct_io.c). */
#ifndef QUIPU_GATEWAY_HTTP_FLOW_H
#define QUIPU_GATEWAY_HTTP_FLOW_H

#include "gateway/http/request.h"

enum stream_phase { STREAM_NONE, STREAM_HEADER, STREAM_BODY, STREAM_COMPLETE };

struct http_flow {
	bool checked;	     /* the header has been processed */
	bool body_started;   /* the header phase has ended */
	bool authorized;     /* the next step is the handler: see http_schedule_handler() */
	bool suspended;	     /* the transport ignores the connection until http_resume() */
	bool queued;	     /* the response has been handed over for sending */
	bool aborted;	     /* the response must be cut off */
	uint64_t timeout_ms; /* remaining timeout while the request is suspended */

	enum stream_phase stream;
	uint64_t received; /* body bytes that on_data() has consumed */
	size_t (*on_data)(struct http_req *r, const void *p, size_t n);
	void (*on_end)(struct http_req *r);
	ssize_t (*fill)(struct http_req *r, uint64_t offset, void *to, size_t n);
	uint64_t fill_len; /* length of a streamed or direct response body */

	void (*transfer)(struct http_req *r, uint64_t remaining);
	uint64_t remaining; /* bytes still to be transferred */
	uv_poll_t *poll;
	bool direct; /* direct I/O has begun */
};

/* Sets the monotonic time at which the connection times out, or UINT64_MAX for none. */
void http_set_deadline(struct http_conn *conn, uint64_t deadline_ms);

/* Suspends the connection, and pauses its timeout, until http_resume(). Returns true. */
bool http_suspend(struct http_req *r);
/* Returns true if the caller must suspend the request: see http_rejection_delay_ms(). */
bool http_delay_rejection(struct http_req *r);
/* Excludes the time until now from the request's latency, because the server was not working. */
void http_restart_latency(struct http_req *r);
/* Passes the request's response to the transport. Returns false if the connection must close. */
bool http_queue_response(struct http_req *r);

/* Runs the handler of an HTTP_BODY_STREAM route once the header has been validated. */
void http_stream_begin(struct http_req *r);
/* Does the work of http_request_step() for an HTTP_BODY_STREAM route. */
bool http_stream_continue(struct http_req *r, const char *data, size_t *size);

void http_stream_check_eof(struct http_req *r); /* call once per second */

/* True if the rest of the request body should use direct I/O, which http_direct_begin() starts. */
bool http_direct_applies(struct http_req *r);
bool http_direct_begin(struct http_req *r);
void http_direct_free(struct http_req *r);

#endif
