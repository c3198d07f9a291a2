/* Inspects and marks the session manager's HTTP requests that await their responses. */
#include "client/sessions/in_flight.h"

bool in_flight_concerns(const struct session_manager *m, uint64_t account)
{
	FOR_EACH_IN_FLIGHT(r, m)
		if (r->account == account)
			return true;
	return false;
}

void in_flight_outdate(struct session_manager *m, enum sessions_call call, uint64_t account)
{
	for (unsigned i = 0; i < SESSIONS_REQUESTS_MAX; i++)
		m->in_flight->requests[i].outdated |= m->in_flight->requests[i].call == call &&
						      m->in_flight->requests[i].account == account;
}

bool sessions_awaits_response(const struct session_manager *m)
{
	FOR_EACH_IN_FLIGHT(r, m)
		if (!r->retry)
			return true;
	return false;
}
