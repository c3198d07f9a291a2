/* Decodes the input as a PROXY v2 header, an X-Forwarded-For line and a CIDR list. */
#include "base/assert.h"
#include "gateway/net/proxy_decode.h"

#include <stdlib.h>
#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

/* Reading only the requested bytes gives the same result, and stops at the header's end. */
static void check_proxy_header(const uint8_t *data, size_t size)
{
	struct in6_addr at_once, stepwise;
	size_t len = 0;
	int rv;

	while ((rv = proxy_v2_decode(data, len, &stepwise, NULL)) > 0 && len + rv <= size)
		len += rv;
	AN(len <= PROXY_V2_MAX);
	AN((proxy_v2_decode(data, size, &at_once, NULL) == 0) == (rv == 0));
	if (rv == 0) {
		AN(len == PROXY_V2_MIN + data[14] * 256u + data[15]);
		AN(IN6_ARE_ADDR_EQUAL(&at_once, &stepwise));
	}
}

/* No text from the client can override the entries that the proxies append. */
static void check_forwarded(const char *text, size_t size)
{
	static const char appended[] = ", 192.0.2.1, 10.0.0.1";
	struct in6_addr want = ipaddr_from_v4((uint8_t[]){ 192, 0, 2, 1 });
	struct forwarded_chain chain = { 0 };
	struct cidr_list trusted;
	char *line = malloc(size + sizeof appended);

	AN(line);
	memcpy(line, text, size);
	memcpy(line + size, appended, sizeof appended);
	AZ(cidr_list_parse(&trusted, "10.0.0.0/8", NULL));
	forwarded_chain_add(&chain, &trusted, text, size);
	forwarded_chain_add(&chain, &trusted, line, size + strlen(appended));
	AN(IN6_ARE_ADDR_EQUAL(&chain.client, &want));
	if (cidr_list_parse(&trusted, line, NULL) == 0 && !memchr(text, 0, size))
		AN(cidr_list_contains(&trusted, &want));
	free(line);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	if (size == 0)
		return 0;
	check_proxy_header(data, size);
	check_forwarded((const char *)data, size);
	return 0;
}
