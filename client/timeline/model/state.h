/* The timeline's state in memory. It caches no rows, and mostly records which background work is
 * known not to be due. A file that may have caused such work clears the field. */
#ifndef QUIPU_CLIENT_TIMELINE_MODEL_STATE_H
#define QUIPU_CLIENT_TIMELINE_MODEL_STATE_H

#include "client/runtime/runtime.h"

struct timeline {
	uint8_t key_secret[16];	   /* see msgrow_key() */
	uint8_t search_secret[16]; /* see search_index.c */
	bool format_checked;	   /* see unsupported_decode() */
	bool querying_server;	   /* quipu_get_server_messages() is in progress */
	uint64_t expiry_us;	   /* earliest time of the next background expiry */
	/* The earliest time of a resend request, as steady time, and of an answer. 0 means now or
	 * unknown, and UINT64_MAX that there is none. */
	uint64_t requests_ms, answers_us;
	bool answers_checked;	  /* see resend_recheck_answers() */
	bool recalls_checked;	  /* the engine has withdrawn each ROW_RECALLED */
	bool invitations_checked; /* invitations_poll() has nothing to do */
	bool withheld_checked;	  /* all withheld receipts still lack the user's consent */
	bool warned_of_requests;  /* that message requests are being discarded */

	/* Private to the files of these names. */
	struct message_events *events;
	struct indexer *indexer;
	struct receipts *receipts;
	struct invitations *invitations;
};

#endif
