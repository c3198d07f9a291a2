/* Fuzzes the parser of a client's profile.json, including the gateway URLs in it. */
#include "base/assert.h"
#include "client/delivery/upgrade.h"
#include "client/uv/profile.h"

#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct device_profile p;
	struct gateway_url url;
	struct err e;
	unsigned i;

	if (device_profile_parse(&p, data, size, &e) == 0) {
		AN(p.n_gateways >= 1 && p.n_gateways <= QUIPU_GATEWAYS_MAX);
		for (i = 0; i < p.n_gateways; i++) {
			AZ(gateway_url_parse(&url, p.gateways[i], &e));
			/* Both are copied into HTTP requests. */
			AZ(strpbrk(url.authority, " \r\n/@") || strpbrk(url.prefix, " \r\n?#"));
		}
	}
	device_profile_release(&p);
	return 0;
}
