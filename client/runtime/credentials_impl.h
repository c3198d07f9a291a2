/* A device's credentials, which credentials.c stores, renewal.c renews and setup.c replaces. */
#ifndef QUIPU_CLIENT_RUNTIME_CREDENTIALS_IMPL_H
#define QUIPU_CLIENT_RUNTIME_CREDENTIALS_IMPL_H

#include "client/runtime/runtime_impl.h"

#define DEFAULT_LIFETIME_S 600

#define TABLE "client/runtime/credentials.tbl"
#include "base/codec/schema_declare.inc"

struct authentication {
	struct credentials credentials;
	struct quipu_account account;
	struct runtime_op *renewal;
	bool token_rejected;	 /* the server rejected the current token */
	bool renewal_wanted;	 /* a caller of runtime_token_rejected() awaits the next attempt */
	bool replay_refused;	 /* the server does not take the registration back */
	uint64_t renew_us;	 /* when the token should be renewed */
	uint64_t renew_retry_us; /* end of the backoff between renewals */
	unsigned renewals;	 /* attempts since the server last accepted a token */
	struct quipu_error renew_error; /* of the last attempt */
	struct quipu_error stop;	/* set while the device is stopped */
};

/* Call it before changing the credentials, which another process may have changed too. */
void credentials_begin_update(struct quipu *q);
/* Writes them in the open transaction, and makes its commit durable. */
void credentials_store(struct quipu *q);
/* Brings the rest of the runtime up to date after the token or the device has changed. */
void credentials_on_new_token(struct quipu *q);
/* Checks only the length and the characters. `token` may be NULL. */
bool credentials_is_valid_token(const char *token);

#endif
