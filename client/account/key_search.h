/* Steps of the operations that query the key transparency log. */
#ifndef QUIPU_CLIENT_ACCOUNT_KEY_SEARCH_H
#define QUIPU_CLIENT_ACCOUNT_KEY_SEARCH_H

#include "client/account/discovery.h"
#include "client/runtime/runtime.h"
#include "client/sessions/key_log.h"

struct search_op;
typedef void search_done(struct search_op *op, const struct key_log_answer *answer);

/* The first member of such an operation, which needs RUNTIME_DEVICE. If a step fails, it fails the
 * operation instead of continuing it. */
struct search_op {
	struct runtime_op common;
	const char *action; /* starts the error messages */
	struct discovery discovery;
	uint8_t oprf_key[OPRF_ELEMENT]; /* under which its numbers were evaluated */
	bool alarmed;			/* the operation has failed with a security alert */
	bool not_cosigned; /* it has failed because the server is waiting for its witnesses */
	/* Private to key_search.c. */
	struct key_log_search search;
	search_done *done;
	void (*evaluated)(struct search_op *op);
	unsigned attempts;
};

/* Obtains a recent proof of a label's latest value, or of its history from version `first`. */
void search_label(struct search_op *op, struct keylog_label label, uint32_t first,
		  search_done *done);

/* Obtains the tags and masks of the numbers in op->discovery. */
void search_evaluate_numbers(struct search_op *op, void (*done)(struct search_op *op));

/* Raises a security alert, and fails the operation. */
void search_fail_with_alarm(struct search_op *op, const char *reason);

#endif
