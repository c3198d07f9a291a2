/* Admission and pacing for the routes in audit/. Failures follow the convention of rest.h. */
#ifndef QUIPU_GATEWAY_REST_AUDIT_ADMISSION_H
#define QUIPU_GATEWAY_REST_AUDIT_ADMISSION_H

#include "gateway/auth/auditor.h"
#include "gateway/rest/rest.h"
#include "services/audit/audit.h"

#define REST_TYPE_TEXT "text/plain; charset=utf-8"

/* Verifies the credential of a request to an HTTP_AUTH_AUDITOR* route, applies the rate limits, and
 * calls the handler. r->context must be a struct map, in which it keeps each auditor's queue. */
void rest_admit_auditor(struct http_req *r);

/* Returns the name of the authenticated auditor, or NULL if the request is anonymous. */
const char *rest_auditor_name(struct http_req *r);

/* Calls next() as soon as the auditor's rate limit allows another read, or responds with 429 if
 * that takes more than a few seconds. Call rest_audit_charge() before pacing again. */
void rest_audit_pace(struct http_req *r, void (*next)(struct http_req *r));

/* Charges a read of `bytes` to the auditor, if the request has one. */
void rest_audit_charge(struct http_req *r, size_t bytes);

/* Applies the limits for an anonymous request that queries every shard. */
bool rest_audit_limit_survey(struct http_req *r);

#endif
