/* The session manager's HTTP requests, while they are built, in flight or handled. */
#ifndef QUIPU_CLIENT_SESSIONS_IN_FLIGHT_H
#define QUIPU_CLIENT_SESSIONS_IN_FLIGHT_H

#include "client/sessions/key_log.h"
#include "client/sessions/manager_impl.h"

/* The HTTP requests that the session manager makes. requests.c lists their paths. */
enum sessions_call {
	CALL_NONE,
	CALL_GET_LIST,
	CALL_CLAIM_PREKEYS,
	CALL_PUT_LIST,
	CALL_PUT_KEYS,
	CALL_COUNT_PREKEYS,
	CALL_GET_GROUP_CHANGES,
	CALL_POST_GROUP_CHANGE,
	CALL_GET_GROUP_BODY,
	CALL_REPLAY_GROUP_CHANGE
};

struct sessions_request {
	enum sessions_call call; /* CALL_NONE unless it is in flight */
	uint64_t account;	 /* the account or group that it concerns */
	uint32_t last;		 /* last prekey ID, or list epoch, being published */
	uint32_t group_epoch;	 /* after which a fetch starts, or of a replayed change */
	unsigned devices;	 /* bit mask of those in a prekey claim, or that a list keeps */
	bool is_upkeep;		 /* a group change is not the pending one (groups/upkeep.h) */
	bool retry;		 /* the previous request for this account or group failed */
	/* The same data was requested again after the request was sent. The response may predate
	 * the event that caused the second request. */
	bool outdated;
	uint64_t last_deferred;		       /* deferred.last_n when the request was sent */
	struct key_log_search search;	       /* of a lookup */
	char path[KEY_LOG_PATH_SIZE], key[40]; /* `key` is the idempotency key */
	struct buf body;
};

struct in_flight {
	struct sessions_request requests[SESSIONS_REQUESTS_MAX];
	bool network_failed; /* a request got no response since the engine last connected */
};

#define FOR_EACH_IN_FLIGHT(r, m)                                          \
	for (const struct sessions_request *r = (m)->in_flight->requests; \
	     r < (m)->in_flight->requests + SESSIONS_REQUESTS_MAX; r++)   \
		if (r->call != CALL_NONE)

/* Returns true if a request that concerns this account or group is in flight. */
bool in_flight_concerns(const struct session_manager *m, uint64_t account);
/* Reports that the response to such a request, if one is in flight, may be outdated. */
void in_flight_outdate(struct session_manager *m, enum sessions_call call, uint64_t account);

#endif
