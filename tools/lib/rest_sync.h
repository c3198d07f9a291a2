/* One REST call, waited for: for the steps of `quipu register` and for a token that is
 * over.  Nothing else happens meanwhile. */
#ifndef QUIPU_TOOLS_LIB_REST_SYNC_H
#define QUIPU_TOOLS_LIB_REST_SYNC_H

#include "client/http/http.h"

#include <jansson.h>

struct once {
	const char *const *gateways;
	unsigned n_gateways;
	const char *ca;
};

/* 0 and the answer's JSON (may be NULL) for a status of 200 to 299.  ERR_UNAVAILABLE: no
 * gateway answered; ERR_INVALID: refused, with the problem's name in front of the
 * message and the status in *status. */
int once_call(const struct once *o, const struct request *r, unsigned *status, json_t **answer,
	      struct err *e);
/* The same, with the answer's ETag; empty: it has none. */
int once_call_tag(const struct once *o, const struct request *r, unsigned *status, json_t **answer,
		  char tag[24], struct err *e);
/* The same, and *answer is there for a refusal, too. */
int once_ask(const struct once *o, const struct request *r, unsigned *status, json_t **answer,
	     struct err *e);

#endif
