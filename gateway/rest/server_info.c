/* Routes for the web app before it has an account.
 *
 *   GET  /v1/server  Describes the server.
 *   POST /v1/demo    Returns the latest verification code of a demo number (gateway/auth/demo.h).
 */
#include "gateway/auth/registration.h"
#include "gateway/rest/rest.h"
#include "gateway/rest/routes.h"

static bool in_development_mode(struct http_req *r)
{
	const struct registration *reg = r->state;

	return reg->demo && http_client_is_local(r);
}

static void get_server(struct http_req *r)
{
	const struct registration *reg = r->state;

	buf_printf(&r->reply, "{\"registration\":%s,\"development\":%s}",
		   reg->sms ? "true" : "false", in_development_mode(r) ? "true" : "false");
	http_reply(r, 200, "application/json");
}

static void post_demo(struct http_req *r)
{
	const struct registration *reg = r->state;
	const char *key, *number, *code;
	json_t *o;

	if (!in_development_mode(r)) {
		http_problem(r, 404, "not-found", "No such resource",
			     "demo logins require web.development and a direct loopback request");
		return;
	}
	o = rest_parse_body(r);
	key = o ? rest_get_string(r, o, "key", DEMO_KEY_LEN, true) : NULL;
	number = key ? rest_get_string(r, o, "number", PHONE_E164_SIZE, true) : NULL;
	code = number ? demo_code(reg->demo, key, number) : NULL;
	if (code) {
		buf_printf(&r->reply, "{\"code\":\"%s\"}", code);
		http_reply(r, 200, "application/json");
	} else if (number) {
		http_problem(r, 403, "forbidden", "The demo key or the number is wrong", NULL);
	}
	json_decref(o);
}

static const struct http_route routes[] = {
	{ "GET", "/v1/server", get_server, false, false },
	{ "POST", "/v1/demo", post_demo, false, true },
	{ NULL, NULL, NULL, false, false },
};

void rest_add_server_info(struct http *h, struct registration *registration)
{
	http_add_routes(h, routes, registration, NULL);
}
