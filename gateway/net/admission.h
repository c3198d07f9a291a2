/* Who may connect, decided before any byte is read: a cap on all sockets and a
 * token bucket per address (gateway.connect_burst). */
#ifndef QUIPU_GATEWAY_NET_ADMISSION_H
#define QUIPU_GATEWAY_NET_ADMISSION_H

#include <netinet/in.h>
#include <stdbool.h>
#include <stdint.h>

#define ADMIT_BUCKETS 4096 /* addresses remembered; older ones start anew */
#define ADMIT_REFILL_S 200 /* an empty bucket is full again */

struct admit_bucket {
	uint64_t key;	/* hash of the address, 0: free */
	uint64_t at_ms; /* when `permits` was right */
	uint32_t permits;
};

struct admit {
	struct admit_bucket *buckets;
	uint64_t seed;
	uint32_t burst; /* 0: no limit */
};

void admit_init(struct admit *a, uint32_t burst, uint64_t seed);
void admit_release(struct admit *a);
/* Charges one connection to `client` (see base/ipaddr.h). now_ms is monotonic.
 * Returns false if the client's bucket is empty. */
bool admit_connect(struct admit *a, const struct in6_addr *client, uint64_t now_ms);

/* Writes the key under which per-address limits count `client`: a whole IPv4 address, or
 * the /64 of an IPv6 address, because one subscriber controls all of it. */
void admit_key(const struct in6_addr *client, uint8_t out[8]);

#endif
