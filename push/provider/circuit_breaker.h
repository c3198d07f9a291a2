/* A circuit breaker that suspends requests to a failing push server so that it can recover.
 *
 *   closed     Requests pass. BREAKER_FAILURES consecutive failures open the breaker.
 *   open       Requests are deferred until the backoff ends.
 *   half-open  One trial request passes. Success closes the breaker; failure reopens it.
 *
 * A failure with a Retry-After header opens the breaker immediately. A zeroed breaker is
 * closed. Times are monotonic milliseconds. */
#ifndef QUIPU_PUSH_PROVIDER_CIRCUIT_BREAKER_H
#define QUIPU_PUSH_PROVIDER_CIRCUIT_BREAKER_H

#include "base/rand.h"

#define BREAKER_FAILURES 5
#define BREAKER_BACKOFF_MIN_MS 1000	   /* first backoff; it doubles after each failed trial */
#define BREAKER_BACKOFF_MAX_MS 300000	   /* limit of the computed backoff */
#define BREAKER_RETRY_AFTER_MAX_MS 3600000 /* limit of a server's Retry-After */

struct circuit_breaker {
	unsigned failures;   /* consecutive failures while closed */
	unsigned open_count; /* consecutive times opened; 0 while closed */
	uint64_t until_ms;   /* open until this time */
	bool trial;	     /* the trial request is in flight */
};

/* Returns 0 if a request may be sent. The caller must then report its outcome with one of the
 * functions below. Otherwise returns the time to wait, with jitter. */
uint32_t breaker_admit(struct circuit_breaker *breaker, uint64_t now_ms, struct rand *rand);

/* Records that the server is healthy, even if it rejected this particular request. */
void breaker_record_success(struct circuit_breaker *breaker, uint64_t now_ms);

/* Records a timeout or server error. retry_after_ms is 0 without a Retry-After header. Returns
 * true if this failure opened the breaker. */
bool breaker_record_failure(struct circuit_breaker *breaker, uint64_t now_ms,
			    uint32_t retry_after_ms, struct rand *rand);

/* Records that a request was cancelled before its outcome was known. */
void breaker_record_cancel(struct circuit_breaker *breaker);

#endif
