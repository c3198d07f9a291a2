# Made by `make docs` from gateway/rest/rest.yaml, the route tables and base/proto/wire.tbl; do not edit.
openapi: 3.1.0
info:
  title: Quipu
  version: '1'
  description: Every REST route of a gateway. protocol.md says what they mean.
servers:
- url: http://127.0.0.1:8080
paths:
  /livez:
    get:
      summary: The process turns its loop
      operationId: getLivez
      security: []
      parameters: []
      responses:
        '200':
          description: Done
          content:
            text/plain:
              schema:
                type: string
        '400':
          $ref: '#/components/responses/bad-request'
        '411':
          $ref: '#/components/responses/length-required'
        '413':
          $ref: '#/components/responses/too-large'
        '500':
          $ref: '#/components/responses/internal'
        '431':
          description: The request header is too large
  /readyz:
    get:
      summary: Every shard has a leader
      operationId: getReadyz
      security: []
      parameters: []
      responses:
        '200':
          description: Done
          content:
            text/plain:
              schema:
                type: string
        '400':
          $ref: '#/components/responses/bad-request'
        '411':
          $ref: '#/components/responses/length-required'
        '413':
          $ref: '#/components/responses/too-large'
        '500':
          $ref: '#/components/responses/internal'
        '503':
          $ref: '#/components/responses/disk-refused-or-draining-or-no-leader'
        '431':
          description: The request header is too large
  /metrics:
    get:
      summary: Figures for Prometheus, on this machine or its network
      operationId: getMetrics
      security: []
      parameters: []
      responses:
        '200':
          description: Done
          content:
            text/plain:
              schema:
                type: string
        '400':
          $ref: '#/components/responses/bad-request'
        '403':
          $ref: '#/components/responses/forbidden'
        '411':
          $ref: '#/components/responses/length-required'
        '413':
          $ref: '#/components/responses/too-large'
        '500':
          $ref: '#/components/responses/internal'
        '431':
          description: The request header is too large
  /.well-known/jwks.json:
    get:
      summary: Public keys of the tokens
      operationId: getWellKnownJwksJson
      security: []
      parameters: []
      responses:
        '200':
          description: Done
          content:
            application/jwk-set+json:
              schema:
                type: object
                properties:
                  keys:
                    type: array
                    items:
                      type: object
                      additionalProperties:
                        type: string
                required:
                - keys
        '400':
          $ref: '#/components/responses/bad-request'
        '411':
          $ref: '#/components/responses/length-required'
        '413':
          $ref: '#/components/responses/too-large'
        '500':
          $ref: '#/components/responses/internal'
        '431':
          description: The request header is too large
  /v1/stream:
    get:
      summary: The WebSocket, see asyncapi.yaml
      operationId: getStream
      security: []
      parameters: []
      responses:
        '101':
          description: Done
        '400':
          $ref: '#/components/responses/bad-request-or-subprotocol'
        '403':
          $ref: '#/components/responses/forbidden'
        '411':
          $ref: '#/components/responses/length-required'
        '413':
          $ref: '#/components/responses/too-large'
        '426':
          $ref: '#/components/responses/upgrade-required'
        '500':
          $ref: '#/components/responses/internal'
        '503':
          $ref: '#/components/responses/draining'
        '431':
          description: The request header is too large
  /v1/verification:
    post:
      summary: Begin to verify a phone number
      description: 'Sent again: another beginning; nothing is kept of either.'
      operationId: postVerification
      security: []
      parameters: []
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              properties:
                number:
                  type: string
              required:
              - number
            example:
              number: +46 70 123 45 67
      responses:
        '201':
          description: Done
          headers:
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
          content:
            application/json:
              schema:
                type: object
                properties:
                  id:
                    type: string
                  country:
                    type: string
                  expires_in:
                    type: integer
                    minimum: 0
                    maximum: 4294967295
                required:
                - id
                - country
                - expires_in
        '400':
          $ref: '#/components/responses/bad-request-limited'
        '404':
          $ref: '#/components/responses/not-found-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '413':
          $ref: '#/components/responses/too-large-limited'
        '415':
          $ref: '#/components/responses/media-type-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/disk-full-or-draining-or-unavailable-limited'
        '431':
          description: The request header is too large
  /v1/verification/{verification}/code:
    post:
      summary: Send a code to the number
      description: 'Sent again: another code, which counts in place of the one before; it takes another
        permit.'
      operationId: postVerificationVerificationCode
      security: []
      parameters:
      - name: verification
        in: path
        required: true
        schema:
          type: string
        example: AbWk3Zt0d2Jv
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              properties:
                locale:
                  type: string
                answer:
                  type: string
            example:
              locale: en
      responses:
        '202':
          description: Done
          headers:
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
          content:
            application/json:
              schema:
                type: object
                properties:
                  expires_in:
                    type: integer
                    minimum: 0
                    maximum: 4294967295
                  length:
                    type: integer
                    minimum: 0
                    maximum: 4294967295
                required:
                - expires_in
                - length
        '400':
          $ref: '#/components/responses/bad-request-limited'
        '404':
          $ref: '#/components/responses/not-found-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '413':
          $ref: '#/components/responses/too-large-limited'
        '415':
          $ref: '#/components/responses/media-type-limited'
        '422':
          $ref: '#/components/responses/not-reachable-limited'
        '428':
          $ref: '#/components/responses/challenge-required-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/disk-full-or-draining-or-unavailable-limited'
        '431':
          description: The request header is too large
    put:
      summary: Say the code
      operationId: putVerificationVerificationCode
      security: []
      parameters:
      - name: verification
        in: path
        required: true
        schema:
          type: string
        example: AbWk3Zt0d2Jv
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              properties:
                code:
                  type: string
              required:
              - code
            example:
              code: '492017'
      responses:
        '200':
          description: Done
          headers:
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
          content:
            application/json:
              schema:
                type: object
                properties:
                  verified:
                    type: boolean
                  expires_in:
                    type: integer
                    minimum: 0
                    maximum: 4294967295
                required:
                - verified
                - expires_in
        '400':
          $ref: '#/components/responses/bad-request-limited'
        '404':
          $ref: '#/components/responses/not-found-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '413':
          $ref: '#/components/responses/too-large-limited'
        '415':
          $ref: '#/components/responses/media-type-limited'
        '422':
          $ref: '#/components/responses/wrong-code-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/disk-full-or-draining-or-unavailable-limited'
        '431':
          description: The request header is too large
  /v1/accounts:
    post:
      summary: Register the verified number
      description: 'Sent again: the same account and device, for the same keys and verification.'
      operationId: postAccounts
      security: []
      parameters: []
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              properties:
                verification:
                  type: string
                identity:
                  type: string
                  pattern: ^[A-Za-z0-9_-]*$
                auth_key:
                  type: string
                  pattern: ^[A-Za-z0-9_-]*$
                refresh:
                  type: string
                  pattern: ^[A-Za-z0-9_-]*$
                lock:
                  type: string
                  pattern: ^[A-Za-z0-9_-]*$
              required:
              - verification
              - identity
              - auth_key
              - refresh
            example:
              verification: AbWk3Zt0d2Jv
              identity: 11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo
              auth_key: 6jyJhZzq6NEVvNWjsWWbcoK3LVyVrIjPEcZ5VVpbRfk
              refresh: n4bQgYhMfWWaL-qgxVrQFaO_TxsrC4Is0V1sFbDwCgg
      responses:
        '201':
          description: Done
          headers:
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Token'
        '400':
          $ref: '#/components/responses/bad-request-limited'
        '404':
          $ref: '#/components/responses/not-found-limited'
        '409':
          $ref: '#/components/responses/exists-or-not-verified-or-superseded-limited'
        '410':
          $ref: '#/components/responses/gone-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '413':
          $ref: '#/components/responses/too-large-limited'
        '415':
          $ref: '#/components/responses/media-type-limited'
        '423':
          $ref: '#/components/responses/registration-lock-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/disk-full-or-draining-or-unavailable-limited'
        '431':
          description: The request header is too large
  /v1/tokens/refresh:
    post:
      summary: A new access token, and the next refresh token
      description: 'Sent again: another token, as long as the next refresh has not come.'
      operationId: postTokensRefresh
      security: []
      parameters: []
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              properties:
                account:
                  type: string
                  pattern: ^[0-9a-f]{16}$
                device:
                  type: integer
                  minimum: 0
                  maximum: 4294967295
                present:
                  type: string
                  pattern: ^[A-Za-z0-9_-]*$
                next:
                  type: string
                  pattern: ^[A-Za-z0-9_-]*$
                signature:
                  type: string
                  pattern: ^[A-Za-z0-9_-]*$
              required:
              - account
              - device
              - present
              - next
              - signature
            example:
              account: 03d5a2f19c84be60
              device: 1
              present: q1ZwUeIJYH0n2mVQ8b6qvYHjvYqDk1o4pS0m3n7b9wE
              next: n4bQgYhMfWWaL-qgxVrQFaO_TxsrC4Is0V1sFbDwCgg
              signature: c2lnbmVkIGJ5IHRoZSBkZXZpY2UncyBhdXRoIGtleQ
      responses:
        '200':
          description: Done
          headers:
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
          content:
            application/json:
              schema:
                type: object
                properties:
                  token:
                    type: string
                  expires_in:
                    type: integer
                    minimum: 0
                    maximum: 4294967295
                required:
                - token
                - expires_in
        '400':
          $ref: '#/components/responses/bad-request-limited'
        '401':
          $ref: '#/components/responses/token-invalid-limited'
        '403':
          $ref: '#/components/responses/device-removed-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '413':
          $ref: '#/components/responses/too-large-limited'
        '415':
          $ref: '#/components/responses/media-type-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/disk-full-or-draining-or-unavailable-limited'
        '431':
          description: The request header is too large
  /v1/accounts/me/lock:
    put:
      summary: Set the registration lock, or take it away
      operationId: putAccountsMeLock
      security:
      - token: []
      parameters:
      - name: Quipu-Signature
        in: header
        required: false
        description: The challenge and the device's signature (protocol.md, Signed requests). Omit
          it to obtain a challenge
        schema:
          type: string
          pattern: ^[A-Za-z0-9_-]*$
          minLength: 107
          maxLength: 107
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              properties:
                salt:
                  type: string
                  pattern: ^[A-Za-z0-9_-]*$
                lock:
                  type: string
                  pattern: ^[A-Za-z0-9_-]*$
            example: {}
      responses:
        '204':
          description: Done
          headers:
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
        '400':
          $ref: '#/components/responses/bad-request-limited'
        '401':
          $ref: '#/components/responses/token-expired-or-token-invalid-or-token-missing-limited'
        '403':
          $ref: '#/components/responses/device-removed-or-forbidden-or-no-device-key-or-signature-required-limited'
        '404':
          $ref: '#/components/responses/not-found-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '413':
          $ref: '#/components/responses/too-large-limited'
        '415':
          $ref: '#/components/responses/media-type-limited'
        '422':
          $ref: '#/components/responses/signature-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/disk-full-or-draining-or-unavailable-limited'
        '431':
          description: The request header is too large
  /v1/accounts/me/number:
    put:
      summary: Move the account to another verified number
      operationId: putAccountsMeNumber
      security:
      - token: []
      parameters:
      - name: Quipu-Signature
        in: header
        required: false
        description: The challenge and the device's signature (protocol.md, Signed requests). Omit
          it to obtain a challenge
        schema:
          type: string
          pattern: ^[A-Za-z0-9_-]*$
          minLength: 107
          maxLength: 107
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              properties:
                verification:
                  type: string
              required:
              - verification
            example:
              verification: Ac9xQ1mKp0Tz
      responses:
        '204':
          description: Done
          headers:
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
        '400':
          $ref: '#/components/responses/bad-request-limited'
        '401':
          $ref: '#/components/responses/token-expired-or-token-invalid-or-token-missing-limited'
        '403':
          $ref: '#/components/responses/device-removed-or-forbidden-or-no-device-key-or-signature-required-limited'
        '404':
          $ref: '#/components/responses/not-found-limited'
        '409':
          $ref: '#/components/responses/exists-or-not-verified-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '413':
          $ref: '#/components/responses/too-large-limited'
        '415':
          $ref: '#/components/responses/media-type-limited'
        '422':
          $ref: '#/components/responses/signature-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/disk-full-or-draining-or-unavailable-limited'
        '431':
          description: The request header is too large
  /v1/devices/link:
    post:
      summary: A new device offers itself
      description: 'Sent again: another offer; the one before ends by itself.'
      operationId: postDevicesLink
      security: []
      parameters: []
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              properties:
                xwing:
                  type: string
                  pattern: ^[A-Za-z0-9_-]*$
                identity:
                  type: string
                  pattern: ^[A-Za-z0-9_-]*$
                auth_key:
                  type: string
                  pattern: ^[A-Za-z0-9_-]*$
                refresh:
                  type: string
                  pattern: ^[A-Za-z0-9_-]*$
              required:
              - xwing
              - identity
              - auth_key
              - refresh
            example:
              xwing: eHdpbmcga2V5
              identity: 11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo
              auth_key: 6jyJhZzq6NEVvNWjsWWbcoK3LVyVrIjPEcZ5VVpbRfk
              refresh: n4bQgYhMfWWaL-qgxVrQFaO_TxsrC4Is0V1sFbDwCgg
      responses:
        '201':
          description: Done
          headers:
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
          content:
            application/json:
              schema:
                type: object
                properties:
                  id:
                    type: string
                  expires_in:
                    type: integer
                    minimum: 0
                    maximum: 4294967295
                required:
                - id
                - expires_in
        '400':
          $ref: '#/components/responses/bad-request-limited'
        '409':
          $ref: '#/components/responses/exists-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '413':
          $ref: '#/components/responses/too-large-limited'
        '415':
          $ref: '#/components/responses/media-type-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/disk-full-or-draining-or-unavailable-limited'
        '431':
          description: The request header is too large
  /v1/devices/link/{link}:
    get:
      summary: The offer, and once it was let in its account
      operationId: getDevicesLinkLink
      security: []
      parameters:
      - name: link
        in: path
        required: true
        schema:
          type: string
        example: YHzq1mVBTK2c0y1vS1n3Xw
      - name: wait
        in: query
        required: false
        schema:
          type: integer
          minimum: 0
          maximum: 4294967295
      responses:
        '200':
          description: Done
          headers:
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
          content:
            application/json:
              schema:
                type: object
                properties:
                  xwing:
                    type: string
                    pattern: ^[A-Za-z0-9_-]*$
                  identity:
                    type: string
                    pattern: ^[A-Za-z0-9_-]*$
                  auth_key:
                    type: string
                    pattern: ^[A-Za-z0-9_-]*$
                  expires_in:
                    type: integer
                    minimum: 0
                    maximum: 4294967295
                  account:
                    type: string
                    pattern: ^[0-9a-f]{16}$
                  device:
                    type: integer
                    minimum: 0
                    maximum: 4294967295
                  sealed:
                    type: string
                    pattern: ^[A-Za-z0-9_-]*$
                required:
                - xwing
                - identity
                - auth_key
                - expires_in
        '400':
          $ref: '#/components/responses/bad-request-limited'
        '404':
          $ref: '#/components/responses/not-found-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '413':
          $ref: '#/components/responses/too-large-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/draining-or-unavailable-limited'
        '431':
          description: The request header is too large
    put:
      summary: The primary device lets the new one in
      operationId: putDevicesLinkLink
      security:
      - token: []
      parameters:
      - name: link
        in: path
        required: true
        schema:
          type: string
        example: YHzq1mVBTK2c0y1vS1n3Xw
      - name: Quipu-Signature
        in: header
        required: false
        description: The challenge and the device's signature (protocol.md, Signed requests). Omit
          it to obtain a challenge
        schema:
          type: string
          pattern: ^[A-Za-z0-9_-]*$
          minLength: 107
          maxLength: 107
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              properties:
                sealed:
                  type: string
                  pattern: ^[A-Za-z0-9_-]*$
            example:
              sealed: c2VhbGVk
      responses:
        '200':
          description: Done
          headers:
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
          content:
            application/json:
              schema:
                type: object
                properties:
                  device:
                    type: integer
                    minimum: 0
                    maximum: 4294967295
                required:
                - device
        '400':
          $ref: '#/components/responses/bad-request-limited'
        '401':
          $ref: '#/components/responses/token-expired-or-token-invalid-or-token-missing-limited'
        '403':
          $ref: '#/components/responses/device-removed-or-forbidden-or-no-device-key-or-signature-required-limited'
        '404':
          $ref: '#/components/responses/not-found-limited'
        '409':
          $ref: '#/components/responses/exists-or-too-many-devices-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '413':
          $ref: '#/components/responses/too-large-limited'
        '415':
          $ref: '#/components/responses/media-type-limited'
        '422':
          $ref: '#/components/responses/signature-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/disk-full-or-draining-or-unavailable-limited'
        '431':
          description: The request header is too large
  /v1/account:
    get:
      summary: The device of the token and its inbox
      operationId: getAccount
      security:
      - token: []
      parameters: []
      responses:
        '200':
          description: Done
          headers:
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
          content:
            application/json:
              schema:
                type: object
                properties:
                  account:
                    type: string
                    pattern: ^[0-9a-f]{16}$
                  device:
                    type: integer
                    minimum: 0
                    maximum: 4294967295
                  epoch:
                    type: integer
                    minimum: 0
                    maximum: 4294967295
                  shard:
                    type: integer
                    minimum: 0
                    maximum: 4294967295
                  n:
                    type: integer
                    minimum: 0
                    maximum: 9007199254740991
                  oldest:
                    type: integer
                    minimum: 0
                    maximum: 9007199254740991
                  cursor:
                    type: integer
                    minimum: 0
                    maximum: 9007199254740991
                  devices:
                    type: array
                    items:
                      type: integer
                      minimum: 0
                      maximum: 4294967295
                required:
                - account
                - device
                - epoch
                - shard
                - n
                - oldest
                - cursor
                - devices
        '400':
          $ref: '#/components/responses/bad-request-limited'
        '401':
          $ref: '#/components/responses/token-expired-or-token-invalid-or-token-missing-limited'
        '403':
          $ref: '#/components/responses/device-removed-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '413':
          $ref: '#/components/responses/too-large-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/draining-or-unavailable-limited'
        '431':
          description: The request header is too large
  /v1/devices/list:
    put:
      summary: Publish the account's next signed device list
      operationId: putDevicesList
      security:
      - token: []
      parameters: []
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              properties:
                list:
                  type: string
                  pattern: ^[A-Za-z0-9_-]*$
              required:
              - list
            example:
              list: pgEbTwyaG-LTdxU
      responses:
        '200':
          description: Done
          headers:
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Epoch'
        '400':
          $ref: '#/components/responses/bad-request-limited'
        '401':
          $ref: '#/components/responses/token-expired-or-token-invalid-or-token-missing-limited'
        '403':
          $ref: '#/components/responses/device-removed-limited'
        '409':
          $ref: '#/components/responses/device-mismatch-or-identity-or-list-epoch-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '413':
          $ref: '#/components/responses/storage-quota-or-too-large-limited'
        '415':
          $ref: '#/components/responses/media-type-limited'
        '422':
          $ref: '#/components/responses/signature-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/disk-full-or-draining-or-group-busy-or-unavailable-limited'
        '431':
          description: The request header is too large
  /v1/devices:
    get:
      summary: All devices of the account
      operationId: getDevices
      security:
      - token: []
      parameters: []
      responses:
        '200':
          description: Done
          headers:
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
          content:
            application/json:
              schema:
                type: object
                properties:
                  epoch:
                    type: integer
                    minimum: 0
                    maximum: 4294967295
                  list:
                    type: string
                    pattern: ^[A-Za-z0-9_-]*$
                  devices:
                    type: array
                    items:
                      type: object
                      properties:
                        device:
                          type: integer
                          minimum: 0
                          maximum: 4294967295
                        listed:
                          type: boolean
                        cursor:
                          type: integer
                          minimum: 0
                          maximum: 9007199254740991
                        created:
                          type: string
                      required:
                      - device
                      - listed
                      - cursor
                      - created
                required:
                - epoch
                - devices
        '400':
          $ref: '#/components/responses/bad-request-limited'
        '401':
          $ref: '#/components/responses/token-expired-or-token-invalid-or-token-missing-limited'
        '403':
          $ref: '#/components/responses/device-removed-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '413':
          $ref: '#/components/responses/too-large-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/draining-or-unavailable-limited'
        '431':
          description: The request header is too large
  /v1/keys:
    put:
      summary: Publish prekeys of the token's device
      operationId: putKeys
      security:
      - token: []
      parameters: []
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              properties:
                keys:
                  type: string
                  pattern: ^[A-Za-z0-9_-]*$
              required:
              - keys
            example:
              keys: AgEBAAAA
      responses:
        '200':
          description: Done
          headers:
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Prekeys'
        '400':
          $ref: '#/components/responses/bad-request-limited'
        '401':
          $ref: '#/components/responses/token-expired-or-token-invalid-or-token-missing-limited'
        '403':
          $ref: '#/components/responses/device-removed-limited'
        '409':
          $ref: '#/components/responses/not-listed-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '413':
          $ref: '#/components/responses/too-large-limited'
        '415':
          $ref: '#/components/responses/media-type-limited'
        '422':
          $ref: '#/components/responses/signature-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/disk-full-or-draining-or-unavailable-limited'
        '431':
          description: The request header is too large
  /v1/keys/count:
    get:
      summary: How many prekeys are left
      operationId: getKeysCount
      security:
      - token: []
      parameters: []
      responses:
        '200':
          description: Done
          headers:
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Prekeys'
        '400':
          $ref: '#/components/responses/bad-request-limited'
        '401':
          $ref: '#/components/responses/token-expired-or-token-invalid-or-token-missing-limited'
        '403':
          $ref: '#/components/responses/device-removed-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '413':
          $ref: '#/components/responses/too-large-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/draining-or-unavailable-limited'
        '431':
          description: The request header is too large
  /v1/keys/check:
    post:
      summary: Which contacts have another list than the one that is known
      description: 'Sent again: it changes nothing.'
      operationId: postKeysCheck
      security:
      - token: []
      parameters: []
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              properties:
                contacts:
                  type: object
                  additionalProperties:
                    type: string
                    pattern: ^[A-Za-z0-9_-]*$
              required:
              - contacts
            example:
              contacts:
                4f0c9a1be2d37715: n4bQgYhMfWWaL-qgxVrQFaO_TxsrC4Is0V1sFbDwCgg
      responses:
        '200':
          description: Done
          headers:
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
          content:
            application/json:
              schema:
                type: object
                properties:
                  changed:
                    type: array
                    items:
                      type: object
                      properties:
                        account:
                          type: string
                          pattern: ^[0-9a-f]{16}$
                        epoch:
                          type: integer
                          minimum: 0
                          maximum: 4294967295
                        hash:
                          type: string
                          pattern: ^[A-Za-z0-9_-]*$
                      required:
                      - account
                      - epoch
                required:
                - changed
        '400':
          $ref: '#/components/responses/bad-request-limited'
        '401':
          $ref: '#/components/responses/token-expired-or-token-invalid-or-token-missing-limited'
        '403':
          $ref: '#/components/responses/device-removed-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '413':
          $ref: '#/components/responses/too-large-limited'
        '415':
          $ref: '#/components/responses/media-type-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/disk-full-or-draining-or-unavailable-limited'
        '431':
          description: The request header is too large
  /v1/keys/{account}:
    get:
      summary: Device lists and bundles without one-time keys
      operationId: getKeysAccount
      security:
      - token: []
      parameters:
      - name: account
        in: path
        required: true
        schema:
          type: string
        example: 4f0c9a1be2d37715
      - name: from
        in: query
        required: false
        schema:
          type: integer
          minimum: 0
          maximum: 4294967295
      responses:
        '200':
          description: Done
          headers:
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
          content:
            application/json:
              schema:
                type: object
                properties:
                  epoch:
                    type: integer
                    minimum: 0
                    maximum: 4294967295
                  lists:
                    type: array
                    items:
                      type: string
                      pattern: ^[A-Za-z0-9_-]*$
                  next:
                    type: integer
                    minimum: 0
                    maximum: 4294967295
                  bundles:
                    type: array
                    items:
                      type: string
                      pattern: ^[A-Za-z0-9_-]*$
                  empty:
                    type: array
                    items:
                      type: integer
                      minimum: 0
                      maximum: 4294967295
                required:
                - epoch
                - lists
                - bundles
                - empty
        '400':
          $ref: '#/components/responses/bad-request-limited'
        '401':
          $ref: '#/components/responses/token-expired-or-token-invalid-or-token-missing-limited'
        '403':
          $ref: '#/components/responses/device-removed-limited'
        '404':
          $ref: '#/components/responses/unknown-recipient-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '413':
          $ref: '#/components/responses/too-large-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/draining-or-unavailable-limited'
        '431':
          description: The request header is too large
  /v1/keys/{account}/take:
    post:
      summary: Bundles with one-time keys, each given once
      description: 'Sent again: the same, where both have one Idempotency-Key.'
      operationId: postKeysAccountTake
      security:
      - token: []
      parameters:
      - name: account
        in: path
        required: true
        schema:
          type: string
        example: 4f0c9a1be2d37715
      - name: Idempotency-Key
        in: header
        required: false
        description: Chosen by the client, the same for all tries of one request
        schema:
          type: string
          minLength: 1
          maxLength: 64
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              properties:
                devices:
                  type: array
                  items:
                    type: integer
                    minimum: 0
                    maximum: 4294967295
                suites:
                  type: array
                  items:
                    type: integer
                    minimum: 0
                    maximum: 4294967295
            example:
              suites:
              - 2
              - 1
      responses:
        '200':
          description: Done
          headers:
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
          content:
            application/json:
              schema:
                type: object
                properties:
                  epoch:
                    type: integer
                    minimum: 0
                    maximum: 4294967295
                  bundles:
                    type: array
                    items:
                      type: string
                      pattern: ^[A-Za-z0-9_-]*$
                  empty:
                    type: array
                    items:
                      type: integer
                      minimum: 0
                      maximum: 4294967295
                required:
                - epoch
                - bundles
                - empty
        '400':
          $ref: '#/components/responses/bad-request-limited'
        '401':
          $ref: '#/components/responses/token-expired-or-token-invalid-or-token-missing-limited'
        '403':
          $ref: '#/components/responses/device-removed-limited'
        '404':
          $ref: '#/components/responses/unknown-recipient-limited'
        '409':
          $ref: '#/components/responses/prekeys-empty-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '413':
          $ref: '#/components/responses/too-large-limited'
        '415':
          $ref: '#/components/responses/media-type-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/disk-full-or-draining-or-unavailable-limited'
        '431':
          description: The request header is too large
  /v1/transparency/search:
    get:
      summary: The newest device list of an account, with the proof that everybody is shown the same
      operationId: getTransparencySearch
      security:
      - token: []
      parameters:
      - name: account
        in: query
        required: true
        schema:
          type: string
          pattern: ^[0-9a-f]{16}$
        example: 4f0c9a1be2d37715
      - name: from
        in: query
        required: true
        schema:
          type: integer
          minimum: 0
          maximum: 9007199254740991
        example: 0
      responses:
        '200':
          description: Done
          headers:
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
          content:
            application/json:
              schema:
                type: object
                properties:
                  head:
                    type: string
                  key:
                    type: string
                    pattern: ^[A-Za-z0-9_-]*$
                  proof:
                    type: string
                    pattern: ^[A-Za-z0-9_-]*$
                  lists:
                    type: array
                    items:
                      type: string
                      pattern: ^[A-Za-z0-9_-]*$
                required:
                - head
                - key
                - proof
                - lists
        '400':
          $ref: '#/components/responses/bad-request-limited'
        '401':
          $ref: '#/components/responses/token-expired-or-token-invalid-or-token-missing-limited'
        '403':
          $ref: '#/components/responses/device-removed-limited'
        '404':
          $ref: '#/components/responses/no-log-or-not-found-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '413':
          $ref: '#/components/responses/too-large-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/draining-or-unavailable-limited'
        '431':
          description: The request header is too large
  /v1/transparency/monitor:
    get:
      summary: Every device list that an account ever published, each with its proof, newest first
      operationId: getTransparencyMonitor
      security:
      - token: []
      parameters:
      - name: account
        in: query
        required: true
        schema:
          type: string
          pattern: ^[0-9a-f]{16}$
        example: 4f0c9a1be2d37715
      - name: size
        in: query
        required: false
        schema:
          type: integer
          minimum: 0
          maximum: 9007199254740991
      - name: from
        in: query
        required: false
        schema:
          type: integer
          minimum: 0
          maximum: 9007199254740991
      responses:
        '200':
          description: Done
          headers:
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
          content:
            application/json:
              schema:
                type: object
                properties:
                  entries:
                    type: array
                    items:
                      type: object
                      properties:
                        index:
                          type: integer
                          minimum: 0
                          maximum: 9007199254740991
                        entry:
                          type: string
                          pattern: ^[A-Za-z0-9_-]*$
                        hashes:
                          type: array
                          items:
                            type: string
                            pattern: ^[A-Za-z0-9_-]*$
                      required:
                      - index
                      - entry
                      - hashes
                  next:
                    type: integer
                    minimum: 0
                    maximum: 9007199254740991
                required:
                - entries
                - next
        '400':
          $ref: '#/components/responses/bad-request-limited'
        '401':
          $ref: '#/components/responses/token-expired-or-token-invalid-or-token-missing-limited'
        '403':
          $ref: '#/components/responses/device-removed-limited'
        '404':
          $ref: '#/components/responses/no-log-or-not-found-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '413':
          $ref: '#/components/responses/too-large-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/draining-or-unavailable-limited'
        '431':
          description: The request header is too large
  /v1/transparency/head:
    get:
      summary: The signed head of a shard's key log
      operationId: getTransparencyHead
      security: []
      parameters:
      - name: shard
        in: query
        required: false
        schema:
          type: integer
          minimum: 0
          maximum: 4294967295
      responses:
        '200':
          description: Done
          headers:
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
          content:
            application/json:
              schema:
                type: object
                properties:
                  head:
                    type: string
                  key:
                    type: string
                    pattern: ^[A-Za-z0-9_-]*$
                  shards:
                    type: integer
                    minimum: 0
                    maximum: 4294967295
                required:
                - head
                - key
                - shards
        '400':
          $ref: '#/components/responses/bad-request-limited'
        '404':
          $ref: '#/components/responses/no-log-or-not-found-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '413':
          $ref: '#/components/responses/too-large-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/draining-or-unavailable-limited'
        '431':
          description: The request header is too large
  /v1/transparency/consistency:
    get:
      summary: Proof that the log of one size begins with that of another
      operationId: getTransparencyConsistency
      security: []
      parameters:
      - name: shard
        in: query
        required: false
        schema:
          type: integer
          minimum: 0
          maximum: 4294967295
      - name: from
        in: query
        required: false
        schema:
          type: integer
          minimum: 0
          maximum: 9007199254740991
      - name: to
        in: query
        required: false
        schema:
          type: integer
          minimum: 0
          maximum: 9007199254740991
      responses:
        '200':
          description: Done
          headers:
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
          content:
            application/json:
              schema:
                type: object
                properties:
                  from:
                    type: integer
                    minimum: 0
                    maximum: 9007199254740991
                  size:
                    type: integer
                    minimum: 0
                    maximum: 9007199254740991
                  root:
                    type: string
                    pattern: ^[A-Za-z0-9_-]*$
                  hashes:
                    type: array
                    items:
                      type: string
                      pattern: ^[A-Za-z0-9_-]*$
                required:
                - from
                - size
                - root
                - hashes
        '400':
          $ref: '#/components/responses/bad-request-limited'
        '404':
          $ref: '#/components/responses/no-log-or-not-found-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '413':
          $ref: '#/components/responses/too-large-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/draining-or-unavailable-limited'
        '431':
          description: The request header is too large
  /v1/transparency/entries:
    get:
      summary: The entries of a shard's key log, from an index on
      operationId: getTransparencyEntries
      security: []
      parameters:
      - name: shard
        in: query
        required: false
        schema:
          type: integer
          minimum: 0
          maximum: 4294967295
      - name: from
        in: query
        required: false
        schema:
          type: integer
          minimum: 0
          maximum: 9007199254740991
      responses:
        '200':
          description: Done
          headers:
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
          content:
            application/json:
              schema:
                type: object
                properties:
                  entries:
                    type: array
                    items:
                      type: string
                      pattern: ^[A-Za-z0-9_-]*$
                  size:
                    type: integer
                    minimum: 0
                    maximum: 9007199254740991
                required:
                - entries
                - size
        '400':
          $ref: '#/components/responses/bad-request-limited'
        '404':
          $ref: '#/components/responses/no-log-or-not-found-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '413':
          $ref: '#/components/responses/too-large-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/draining-or-unavailable-limited'
        '431':
          description: The request header is too large
  /v1/messages/{account}:
    put:
      summary: Send a message; durable on a majority when this is answered
      operationId: putMessagesAccount
      security:
      - token: []
      parameters:
      - name: account
        in: path
        required: true
        schema:
          type: string
        example: 4f0c9a1be2d37715
      requestBody:
        required: true
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/Send'
            example:
              seq: 1
              after: 0
              mid: YHzq1mVBTK2c0y1vS1n3Xw
              seen: 0
              class: 2
              body: aGVsbG8
              list: 1
              keys:
              - device: 1
                kind: 2
                bytes: AgoQ
      responses:
        '200':
          description: Done
          headers:
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Ack'
        '400':
          $ref: '#/components/responses/bad-request-or-clock-limited'
        '401':
          $ref: '#/components/responses/token-expired-or-token-invalid-or-token-missing-limited'
        '403':
          $ref: '#/components/responses/device-removed-limited'
        '404':
          $ref: '#/components/responses/unknown-recipient-limited'
        '409':
          $ref: '#/components/responses/device-mismatch-or-gap-or-seq-conflict-or-settled-limited'
        '410':
          $ref: '#/components/responses/device-stale-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '413':
          $ref: '#/components/responses/storage-quota-or-too-large-limited'
        '415':
          $ref: '#/components/responses/media-type-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/busy-or-disk-full-or-draining-or-mailbox-full-or-unavailable-limited'
        '431':
          description: The request header is too large
  /v1/sync:
    get:
      summary: A page of the inbox
      operationId: getSync
      security:
      - token: []
      parameters:
      - name: cursor
        in: query
        required: false
        schema:
          type: integer
          minimum: 0
          maximum: 9007199254740991
      - name: before
        in: query
        required: false
        schema:
          type: integer
          minimum: 0
          maximum: 9007199254740991
      - name: limit
        in: query
        required: false
        schema:
          type: integer
          minimum: 0
          maximum: 4294967295
      - name: wait
        in: query
        required: false
        schema:
          type: integer
          minimum: 0
          maximum: 4294967295
      responses:
        '200':
          description: Done
          headers:
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Page'
        '400':
          $ref: '#/components/responses/bad-request-limited'
        '401':
          $ref: '#/components/responses/token-expired-or-token-invalid-or-token-missing-limited'
        '403':
          $ref: '#/components/responses/device-removed-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '413':
          $ref: '#/components/responses/too-large-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/draining-or-unavailable-limited'
        '431':
          description: The request header is too large
  /v1/sync/ack:
    post:
      summary: Everything up to cursor is stored by the device
      description: 'Sent again: it changes nothing more.'
      operationId: postSyncAck
      security:
      - token: []
      parameters: []
      requestBody:
        required: true
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/Recv'
            example:
              cursor: 0
      responses:
        '204':
          description: Done
          headers:
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
        '400':
          $ref: '#/components/responses/bad-request-limited'
        '401':
          $ref: '#/components/responses/token-expired-or-token-invalid-or-token-missing-limited'
        '403':
          $ref: '#/components/responses/device-removed-limited'
        '404':
          $ref: '#/components/responses/not-found-limited'
        '409':
          $ref: '#/components/responses/ahead-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '413':
          $ref: '#/components/responses/too-large-limited'
        '415':
          $ref: '#/components/responses/media-type-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/disk-full-or-draining-or-unavailable-limited'
        '431':
          description: The request header is too large
  /v1/groups:
    post:
      summary: Create a group by a signed change
      description: 'Sent again: the same answer, for the same signed change.'
      operationId: postGroups
      security:
      - token: []
      parameters: []
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              properties:
                change:
                  type: string
                  pattern: ^[A-Za-z0-9_-]*$
                seen:
                  type: integer
                  minimum: 0
                  maximum: 9007199254740991
              required:
              - change
            example:
              change: pAEbgAAAAAAAAAECAQ
              seen: 0
      responses:
        '201':
          description: Done
          headers:
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/GroupEpoch'
        '400':
          $ref: '#/components/responses/bad-request-or-clock-limited'
        '401':
          $ref: '#/components/responses/token-expired-or-token-invalid-or-token-missing-limited'
        '403':
          $ref: '#/components/responses/device-removed-or-forbidden-limited'
        '404':
          $ref: '#/components/responses/unknown-recipient-limited'
        '409':
          $ref: '#/components/responses/exists-or-group-full-or-member-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '413':
          $ref: '#/components/responses/storage-quota-or-too-large-limited'
        '415':
          $ref: '#/components/responses/media-type-limited'
        '422':
          $ref: '#/components/responses/signature-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/disk-full-or-draining-or-unavailable-limited'
        '431':
          description: The request header is too large
  /v1/groups/{group}:
    get:
      summary: The group's state, for its members
      operationId: getGroupsGroup
      security:
      - token: []
      parameters:
      - name: group
        in: path
        required: true
        schema:
          type: string
        example: 8d21c07be94f5a36
      responses:
        '200':
          description: Done
          headers:
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
          content:
            application/json:
              schema:
                type: object
                properties:
                  group:
                    type: string
                    pattern: ^[0-9a-f]{16}$
                  gepoch:
                    type: integer
                    minimum: 0
                    maximum: 4294967295
                  rules:
                    type: integer
                    minimum: 0
                    maximum: 4294967295
                  timer:
                    type: integer
                    minimum: 0
                    maximum: 4294967295
                  hash:
                    type: string
                    pattern: ^[A-Za-z0-9_-]*$
                  title:
                    type: string
                    pattern: ^[A-Za-z0-9_-]*$
                  members:
                    type: array
                    items:
                      type: object
                      properties:
                        account:
                          type: string
                          pattern: ^[0-9a-f]{16}$
                        role:
                          type: string
                        unapproved:
                          type: boolean
                      required:
                      - account
                      - role
                required:
                - group
                - gepoch
                - rules
                - timer
                - hash
                - title
                - members
        '400':
          $ref: '#/components/responses/bad-request-limited'
        '401':
          $ref: '#/components/responses/token-expired-or-token-invalid-or-token-missing-limited'
        '403':
          $ref: '#/components/responses/device-removed-limited'
        '404':
          $ref: '#/components/responses/not-found-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '413':
          $ref: '#/components/responses/too-large-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/draining-or-unavailable-limited'
        '431':
          description: The request header is too large
  /v1/groups/{group}/changes:
    post:
      summary: The next signed change
      description: 'Sent again: the same answer, for the same signed change.'
      operationId: postGroupsGroupChanges
      security:
      - token: []
      parameters:
      - name: group
        in: path
        required: true
        schema:
          type: string
        example: 8d21c07be94f5a36
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              properties:
                change:
                  type: string
                  pattern: ^[A-Za-z0-9_-]*$
                seen:
                  type: integer
                  minimum: 0
                  maximum: 9007199254740991
              required:
              - change
            example:
              change: pAEbgAAAAAAAAAECAg
              seen: 0
      responses:
        '200':
          description: Done
          headers:
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/GroupEpoch'
        '400':
          $ref: '#/components/responses/bad-request-or-clock-limited'
        '401':
          $ref: '#/components/responses/token-expired-or-token-invalid-or-token-missing-limited'
        '403':
          $ref: '#/components/responses/device-removed-or-forbidden-or-link-or-role-limited'
        '404':
          $ref: '#/components/responses/not-found-or-unknown-recipient-limited'
        '409':
          $ref: '#/components/responses/group-epoch-or-group-full-or-group-history-or-member-or-no-target-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '413':
          $ref: '#/components/responses/storage-quota-or-too-large-limited'
        '415':
          $ref: '#/components/responses/media-type-limited'
        '422':
          $ref: '#/components/responses/signature-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/disk-full-or-draining-or-group-busy-or-unavailable-limited'
        '431':
          description: The request header is too large
    get:
      summary: Signed changes from an epoch on
      operationId: getGroupsGroupChanges
      security:
      - token: []
      parameters:
      - name: group
        in: path
        required: true
        schema:
          type: string
        example: 8d21c07be94f5a36
      - name: from
        in: query
        required: false
        schema:
          type: integer
          minimum: 0
          maximum: 4294967295
      - name: limit
        in: query
        required: false
        schema:
          type: integer
          minimum: 0
          maximum: 4294967295
      responses:
        '200':
          description: Done
          headers:
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
          content:
            application/json:
              schema:
                type: object
                properties:
                  changes:
                    type: array
                    items:
                      type: string
                      pattern: ^[A-Za-z0-9_-]*$
                  next:
                    type: integer
                    minimum: 0
                    maximum: 9007199254740991
                  complete:
                    type: boolean
                required:
                - changes
                - next
                - complete
        '400':
          $ref: '#/components/responses/bad-request-limited'
        '401':
          $ref: '#/components/responses/token-expired-or-token-invalid-or-token-missing-limited'
        '403':
          $ref: '#/components/responses/device-removed-limited'
        '404':
          $ref: '#/components/responses/not-found-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '413':
          $ref: '#/components/responses/too-large-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/draining-or-unavailable-limited'
        '431':
          description: The request header is too large
  /v1/groups/{group}/messages:
    put:
      summary: Send a message to a group
      operationId: putGroupsGroupMessages
      security:
      - token: []
      parameters:
      - name: group
        in: path
        required: true
        schema:
          type: string
        example: 8d21c07be94f5a36
      requestBody:
        required: true
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/Send'
            example:
              seq: 2
              after: 0
              mid: YHzq1mVBTK2c0y1vS1n3Xw
              seen: 0
              class: 1
              gepoch: 2
              body: aGVsbG8
      responses:
        '200':
          description: Done
          headers:
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Ack'
        '400':
          $ref: '#/components/responses/bad-request-or-clock-limited'
        '401':
          $ref: '#/components/responses/token-expired-or-token-invalid-or-token-missing-limited'
        '403':
          $ref: '#/components/responses/device-removed-or-not-member-or-role-limited'
        '404':
          $ref: '#/components/responses/unknown-recipient-limited'
        '409':
          $ref: '#/components/responses/gap-or-group-epoch-or-seq-conflict-or-settled-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '413':
          $ref: '#/components/responses/storage-quota-or-too-large-limited'
        '415':
          $ref: '#/components/responses/media-type-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/busy-or-disk-full-or-draining-or-unavailable-limited'
        '431':
          description: The request header is too large
    get:
      summary: The message that a pointer in an inbox stands for
      operationId: getGroupsGroupMessages
      security:
      - token: []
      parameters:
      - name: group
        in: path
        required: true
        schema:
          type: string
        example: 8d21c07be94f5a36
      - name: offset
        in: query
        required: true
        schema:
          type: integer
          minimum: 0
          maximum: 9007199254740991
        example: 3
      responses:
        '200':
          description: Done
          headers:
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Deliver'
        '400':
          $ref: '#/components/responses/bad-request-limited'
        '401':
          $ref: '#/components/responses/token-expired-or-token-invalid-or-token-missing-limited'
        '403':
          $ref: '#/components/responses/device-removed-limited'
        '404':
          $ref: '#/components/responses/not-found-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '413':
          $ref: '#/components/responses/too-large-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/draining-or-unavailable-limited'
        '431':
          description: The request header is too large
  /v1/invitations:
    get:
      summary: Pending group invitations, oldest first
      operationId: getInvitations
      security:
      - token: []
      parameters: []
      responses:
        '200':
          description: Done
          headers:
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
          content:
            application/json:
              schema:
                type: object
                properties:
                  invitations:
                    type: array
                    items:
                      type: object
                      properties:
                        group:
                          type: string
                          pattern: ^[0-9a-f]{16}$
                        inviter:
                          type: string
                          pattern: ^[0-9a-f]{16}$
                      required:
                      - group
                      - inviter
                required:
                - invitations
        '400':
          $ref: '#/components/responses/bad-request-limited'
        '401':
          $ref: '#/components/responses/token-expired-or-token-invalid-or-token-missing-limited'
        '403':
          $ref: '#/components/responses/device-removed-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '413':
          $ref: '#/components/responses/too-large-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/draining-or-unavailable-limited'
        '431':
          description: The request header is too large
  /v1/invitations/{group}:
    put:
      summary: Accept a group invitation
      operationId: putInvitationsGroup
      security:
      - token: []
      parameters:
      - name: group
        in: path
        required: true
        schema:
          type: string
        example: 8d21c07be94f5a36
      responses:
        '204':
          description: Done
          headers:
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
        '400':
          $ref: '#/components/responses/bad-request-limited'
        '401':
          $ref: '#/components/responses/token-expired-or-token-invalid-or-token-missing-limited'
        '403':
          $ref: '#/components/responses/device-removed-limited'
        '404':
          $ref: '#/components/responses/not-found-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '413':
          $ref: '#/components/responses/too-large-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/disk-full-or-draining-or-unavailable-limited'
        '431':
          description: The request header is too large
    delete:
      summary: Decline a pending group invitation
      operationId: deleteInvitationsGroup
      security:
      - token: []
      parameters:
      - name: group
        in: path
        required: true
        schema:
          type: string
        example: 8d21c07be94f5a36
      responses:
        '204':
          description: Done
          headers:
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
        '400':
          $ref: '#/components/responses/bad-request-limited'
        '401':
          $ref: '#/components/responses/token-expired-or-token-invalid-or-token-missing-limited'
        '403':
          $ref: '#/components/responses/device-removed-limited'
        '404':
          $ref: '#/components/responses/not-found-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '413':
          $ref: '#/components/responses/too-large-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/disk-full-or-draining-or-unavailable-limited'
        '431':
          description: The request header is too large
  /v1/contacts/{account}:
    put:
      summary: Accept or block an account
      operationId: putContactsAccount
      security:
      - token: []
      parameters:
      - name: account
        in: path
        required: true
        schema:
          type: string
        example: 4f0c9a1be2d37715
      - name: If-Match
        in: header
        required: false
        description: 'An ETag: 412 when it is another version by now'
        schema:
          type: string
      - name: If-None-Match
        in: header
        required: false
        description: '`*`: 412 when there is one'
        schema:
          type: string
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              properties:
                accepted:
                  type: boolean
                blocked:
                  type: boolean
            example:
              accepted: true
      responses:
        '204':
          description: Done
          headers:
            ETag:
              $ref: '#/components/headers/ETag'
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
        '400':
          $ref: '#/components/responses/bad-request-limited'
        '401':
          $ref: '#/components/responses/token-expired-or-token-invalid-or-token-missing-limited'
        '403':
          $ref: '#/components/responses/device-removed-limited'
        '409':
          $ref: '#/components/responses/contacts-full-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '412':
          $ref: '#/components/responses/if-match-limited'
        '413':
          $ref: '#/components/responses/too-large-limited'
        '415':
          $ref: '#/components/responses/media-type-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/disk-full-or-draining-or-unavailable-limited'
        '431':
          description: The request header is too large
    delete:
      summary: A stranger again
      operationId: deleteContactsAccount
      security:
      - token: []
      parameters:
      - name: account
        in: path
        required: true
        schema:
          type: string
        example: 4f0c9a1be2d37715
      - name: If-Match
        in: header
        required: false
        description: 'An ETag: 412 when it is another version by now'
        schema:
          type: string
      - name: If-None-Match
        in: header
        required: false
        description: '`*`: 412 when there is one'
        schema:
          type: string
      responses:
        '204':
          description: Done
          headers:
            ETag:
              $ref: '#/components/headers/ETag'
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
        '400':
          $ref: '#/components/responses/bad-request-limited'
        '401':
          $ref: '#/components/responses/token-expired-or-token-invalid-or-token-missing-limited'
        '403':
          $ref: '#/components/responses/device-removed-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '412':
          $ref: '#/components/responses/if-match-limited'
        '413':
          $ref: '#/components/responses/too-large-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/disk-full-or-draining-or-unavailable-limited'
        '431':
          description: The request header is too large
  /v1/contacts:
    get:
      summary: All accepted and blocked accounts
      operationId: getContacts
      security:
      - token: []
      parameters:
      - name: If-None-Match
        in: header
        required: false
        description: 'An ETag: 304 when it is still that version'
        schema:
          type: string
      responses:
        '200':
          description: Done
          headers:
            ETag:
              $ref: '#/components/headers/ETag'
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
          content:
            application/json:
              schema:
                type: object
                properties:
                  contacts:
                    type: array
                    items:
                      $ref: '#/components/schemas/Contact'
                required:
                - contacts
        '400':
          $ref: '#/components/responses/bad-request-limited'
        '401':
          $ref: '#/components/responses/token-expired-or-token-invalid-or-token-missing-limited'
        '403':
          $ref: '#/components/responses/device-removed-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '413':
          $ref: '#/components/responses/too-large-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/draining-or-unavailable-limited'
        '431':
          description: The request header is too large
        '304':
          description: It is still that version
          headers:
            ETag:
              $ref: '#/components/headers/ETag'
  /v1/settings:
    put:
      summary: Change the settings, absent is true
      operationId: putSettings
      security:
      - token: []
      parameters:
      - name: If-Match
        in: header
        required: false
        description: 'An ETag: 412 when it is another version by now'
        schema:
          type: string
      - name: If-None-Match
        in: header
        required: false
        description: '`*`: 412 when there is one'
        schema:
          type: string
      requestBody:
        required: true
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/Settings'
            example:
              receipts: false
      responses:
        '204':
          description: Done
          headers:
            ETag:
              $ref: '#/components/headers/ETag'
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
        '400':
          $ref: '#/components/responses/bad-request-limited'
        '401':
          $ref: '#/components/responses/token-expired-or-token-invalid-or-token-missing-limited'
        '403':
          $ref: '#/components/responses/device-removed-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '412':
          $ref: '#/components/responses/if-match-limited'
        '413':
          $ref: '#/components/responses/too-large-limited'
        '415':
          $ref: '#/components/responses/media-type-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/disk-full-or-draining-or-unavailable-limited'
        '431':
          description: The request header is too large
    get:
      summary: The account's settings
      operationId: getSettings
      security:
      - token: []
      parameters:
      - name: If-None-Match
        in: header
        required: false
        description: 'An ETag: 304 when it is still that version'
        schema:
          type: string
      responses:
        '200':
          description: Done
          headers:
            ETag:
              $ref: '#/components/headers/ETag'
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Settings'
        '400':
          $ref: '#/components/responses/bad-request-limited'
        '401':
          $ref: '#/components/responses/token-expired-or-token-invalid-or-token-missing-limited'
        '403':
          $ref: '#/components/responses/device-removed-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '413':
          $ref: '#/components/responses/too-large-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/draining-or-unavailable-limited'
        '431':
          description: The request header is too large
        '304':
          description: It is still that version
          headers:
            ETag:
              $ref: '#/components/headers/ETag'
  /v1/push/key:
    get:
      summary: What browsers must subscribe with to be woken (applicationServerKey)
      operationId: getPushKey
      security: []
      parameters: []
      responses:
        '200':
          description: Done
          content:
            application/json:
              schema:
                type: object
                properties:
                  key:
                    type: string
                    pattern: ^[A-Za-z0-9_-]*$
                required:
                - key
        '400':
          $ref: '#/components/responses/bad-request'
        '409':
          $ref: '#/components/responses/no-carrier'
        '411':
          $ref: '#/components/responses/length-required'
        '413':
          $ref: '#/components/responses/too-large'
        '500':
          $ref: '#/components/responses/internal'
        '431':
          description: The request header is too large
  /v1/push:
    put:
      summary: Where the token's device can be woken when it is not connected
      operationId: putPush
      security:
      - token: []
      parameters: []
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              properties:
                kind:
                  type: string
                token:
                  type: string
                topic:
                  type: string
                sandbox:
                  type: boolean
                endpoint:
                  type: string
                keys:
                  type: object
                  properties:
                    p256dh:
                      type: string
                      pattern: ^[A-Za-z0-9_-]*$
                    auth:
                      type: string
                      pattern: ^[A-Za-z0-9_-]*$
                  required:
                  - p256dh
                  - auth
              required:
              - kind
            example:
              kind: web
              endpoint: https://push.example.org/wpush/v2/gAAAA
              keys:
                p256dh: BCVxsr7N_eNgVRqvHtD0zTZsEc6-VV-JvLexhqUzORcxaOzi6-AYWXvTBHm4bjyPjs7Vd8pZGH6SRpkNtoIAiw4
                auth: BTBZMqHH6r4Tts7J_aSIgg
      responses:
        '204':
          description: Done
          headers:
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
        '400':
          $ref: '#/components/responses/bad-request-limited'
        '401':
          $ref: '#/components/responses/token-expired-or-token-invalid-or-token-missing-limited'
        '403':
          $ref: '#/components/responses/device-removed-limited'
        '409':
          $ref: '#/components/responses/no-carrier-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '413':
          $ref: '#/components/responses/too-large-limited'
        '415':
          $ref: '#/components/responses/media-type-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/disk-full-or-draining-or-unavailable-limited'
        '431':
          description: The request header is too large
    get:
      summary: Since when, and when it was woken last
      operationId: getPush
      security:
      - token: []
      parameters: []
      responses:
        '200':
          description: Done
          headers:
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
          content:
            application/json:
              schema:
                type: object
                properties:
                  kind:
                    type: string
                  registered:
                    type: string
                  woken:
                    type: string
                required:
                - kind
                - registered
        '400':
          $ref: '#/components/responses/bad-request-limited'
        '401':
          $ref: '#/components/responses/token-expired-or-token-invalid-or-token-missing-limited'
        '403':
          $ref: '#/components/responses/device-removed-limited'
        '404':
          $ref: '#/components/responses/not-found-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '413':
          $ref: '#/components/responses/too-large-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/draining-or-unavailable-limited'
        '431':
          description: The request header is too large
    delete:
      summary: It is not woken any more
      operationId: deletePush
      security:
      - token: []
      parameters: []
      responses:
        '204':
          description: Done
          headers:
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
        '400':
          $ref: '#/components/responses/bad-request-limited'
        '401':
          $ref: '#/components/responses/token-expired-or-token-invalid-or-token-missing-limited'
        '403':
          $ref: '#/components/responses/device-removed-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '413':
          $ref: '#/components/responses/too-large-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/disk-full-or-draining-or-unavailable-limited'
        '431':
          description: The request header is too large
  /v1/discovery/evaluate:
    post:
      summary: Evaluate blinded phone numbers (RFC 9497, ristretto255-SHA512, mode OPRF)
      description: 'Sent again: the same answer; it takes as many permits.'
      operationId: postDiscoveryEvaluate
      security:
      - token: []
      parameters: []
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              properties:
                elements:
                  type: array
                  items:
                    type: string
                    pattern: ^[A-Za-z0-9_-]*$
              required:
              - elements
            example:
              elements:
              - YJoK5owVo89pA3ZkYTB-XIuy-V5-ZVDh_6LcmeQSgDw
      responses:
        '200':
          description: Done
          headers:
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
          content:
            application/json:
              schema:
                type: object
                properties:
                  elements:
                    type: array
                    items:
                      type: string
                      pattern: ^[A-Za-z0-9_-]*$
                required:
                - elements
        '400':
          $ref: '#/components/responses/bad-request-limited'
        '401':
          $ref: '#/components/responses/token-expired-or-token-invalid-or-token-missing-limited'
        '403':
          $ref: '#/components/responses/device-removed-limited'
        '404':
          $ref: '#/components/responses/not-found-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '413':
          $ref: '#/components/responses/too-large-limited'
        '415':
          $ref: '#/components/responses/media-type-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/disk-full-or-draining-or-unavailable-limited'
        '431':
          description: The request header is too large
  /v1/discovery/{prefix}:
    get:
      summary: Numbers whose tags begin with these bits; without entries, ask for more bits
      operationId: getDiscoveryPrefix
      security:
      - token: []
      parameters:
      - name: prefix
        in: path
        required: true
        schema:
          type: string
        example: '011010'
      responses:
        '200':
          description: Done
          headers:
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
          content:
            application/json:
              schema:
                type: object
                properties:
                  bits:
                    type: integer
                    minimum: 0
                    maximum: 4294967295
                  entries:
                    type: string
                    pattern: ^[A-Za-z0-9_-]*$
                required:
                - bits
        '400':
          $ref: '#/components/responses/bad-request-limited'
        '401':
          $ref: '#/components/responses/token-expired-or-token-invalid-or-token-missing-limited'
        '403':
          $ref: '#/components/responses/device-removed-limited'
        '404':
          $ref: '#/components/responses/not-found-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '413':
          $ref: '#/components/responses/too-large-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/draining-or-unavailable-limited'
        '431':
          description: The request header is too large
  /v1/profile:
    put:
      summary: Keep a sealed profile
      operationId: putProfile
      security:
      - token: []
      parameters:
      - name: If-Match
        in: header
        required: false
        description: 'An ETag: 412 when it is another version by now'
        schema:
          type: string
      - name: If-None-Match
        in: header
        required: false
        description: '`*`: 412 when there is one'
        schema:
          type: string
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              properties:
                profile:
                  type: string
                  pattern: ^[A-Za-z0-9_-]*$
              required:
              - profile
            example:
              profile: c2VhbGVk
      responses:
        '204':
          description: Done
          headers:
            ETag:
              $ref: '#/components/headers/ETag'
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
        '400':
          $ref: '#/components/responses/bad-request-limited'
        '401':
          $ref: '#/components/responses/token-expired-or-token-invalid-or-token-missing-limited'
        '403':
          $ref: '#/components/responses/device-removed-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '412':
          $ref: '#/components/responses/if-match-limited'
        '413':
          $ref: '#/components/responses/too-large-limited'
        '415':
          $ref: '#/components/responses/media-type-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/disk-full-or-draining-or-unavailable-limited'
        '431':
          description: The request header is too large
    get:
      summary: The own sealed profile
      operationId: getProfile
      security:
      - token: []
      parameters:
      - name: If-None-Match
        in: header
        required: false
        description: 'An ETag: 304 when it is still that version'
        schema:
          type: string
      responses:
        '200':
          description: Done
          headers:
            ETag:
              $ref: '#/components/headers/ETag'
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
          content:
            application/json:
              schema:
                type: object
                properties:
                  profile:
                    type: string
                    pattern: ^[A-Za-z0-9_-]*$
                required:
                - profile
        '400':
          $ref: '#/components/responses/bad-request-limited'
        '401':
          $ref: '#/components/responses/token-expired-or-token-invalid-or-token-missing-limited'
        '403':
          $ref: '#/components/responses/device-removed-limited'
        '404':
          $ref: '#/components/responses/not-found-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '413':
          $ref: '#/components/responses/too-large-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/draining-or-unavailable-limited'
        '431':
          description: The request header is too large
        '304':
          description: It is still that version
          headers:
            ETag:
              $ref: '#/components/headers/ETag'
  /v1/profile/{account}:
    get:
      summary: Another's sealed profile
      operationId: getProfileAccount
      security:
      - token: []
      parameters:
      - name: account
        in: path
        required: true
        schema:
          type: string
        example: 4f0c9a1be2d37715
      - name: If-None-Match
        in: header
        required: false
        description: 'An ETag: 304 when it is still that version'
        schema:
          type: string
      responses:
        '200':
          description: Done
          headers:
            ETag:
              $ref: '#/components/headers/ETag'
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
          content:
            application/json:
              schema:
                type: object
                properties:
                  profile:
                    type: string
                    pattern: ^[A-Za-z0-9_-]*$
                required:
                - profile
        '400':
          $ref: '#/components/responses/bad-request-limited'
        '401':
          $ref: '#/components/responses/token-expired-or-token-invalid-or-token-missing-limited'
        '403':
          $ref: '#/components/responses/device-removed-limited'
        '404':
          $ref: '#/components/responses/not-found-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '413':
          $ref: '#/components/responses/too-large-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/draining-or-unavailable-limited'
        '431':
          description: The request header is too large
        '304':
          description: It is still that version
          headers:
            ETag:
              $ref: '#/components/headers/ETag'
  /v1/state:
    put:
      summary: Keep the sealed state for new devices
      operationId: putState
      security:
      - token: []
      parameters:
      - name: If-Match
        in: header
        required: false
        description: 'An ETag: 412 when it is another version by now'
        schema:
          type: string
      - name: If-None-Match
        in: header
        required: false
        description: '`*`: 412 when there is one'
        schema:
          type: string
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              properties:
                state:
                  type: string
                  pattern: ^[A-Za-z0-9_-]*$
              required:
              - state
            example:
              state: c2VhbGVk
      responses:
        '204':
          description: Done
          headers:
            ETag:
              $ref: '#/components/headers/ETag'
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
        '400':
          $ref: '#/components/responses/bad-request-limited'
        '401':
          $ref: '#/components/responses/token-expired-or-token-invalid-or-token-missing-limited'
        '403':
          $ref: '#/components/responses/device-removed-limited'
        '409':
          $ref: '#/components/responses/changed-meanwhile-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '412':
          $ref: '#/components/responses/if-match-limited'
        '413':
          $ref: '#/components/responses/too-large-limited'
        '415':
          $ref: '#/components/responses/media-type-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/disk-full-or-draining-or-unavailable-limited'
        '431':
          description: The request header is too large
    get:
      summary: The sealed state
      operationId: getState
      security:
      - token: []
      parameters:
      - name: If-None-Match
        in: header
        required: false
        description: 'An ETag: 304 when it is still that version'
        schema:
          type: string
      responses:
        '200':
          description: Done
          headers:
            ETag:
              $ref: '#/components/headers/ETag'
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
          content:
            application/json:
              schema:
                type: object
                properties:
                  state:
                    type: string
                    pattern: ^[A-Za-z0-9_-]*$
                required:
                - state
        '400':
          $ref: '#/components/responses/bad-request-limited'
        '401':
          $ref: '#/components/responses/token-expired-or-token-invalid-or-token-missing-limited'
        '403':
          $ref: '#/components/responses/device-removed-limited'
        '404':
          $ref: '#/components/responses/not-found-limited'
        '409':
          $ref: '#/components/responses/changed-meanwhile-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '413':
          $ref: '#/components/responses/too-large-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/draining-or-unavailable-limited'
        '431':
          description: The request header is too large
        '304':
          description: It is still that version
          headers:
            ETag:
              $ref: '#/components/headers/ETag'
  /v1/devices/{device}:
    delete:
      summary: Remove a device
      operationId: deleteDevicesDevice
      security:
      - token: []
      parameters:
      - name: device
        in: path
        required: true
        schema:
          type: integer
        example: 2
      - name: Quipu-Signature
        in: header
        required: false
        description: The challenge and the device's signature (protocol.md, Signed requests). Omit
          it to obtain a challenge
        schema:
          type: string
          pattern: ^[A-Za-z0-9_-]*$
          minLength: 107
          maxLength: 107
      responses:
        '204':
          description: Done
          headers:
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
        '400':
          $ref: '#/components/responses/bad-request-limited'
        '401':
          $ref: '#/components/responses/token-expired-or-token-invalid-or-token-missing-limited'
        '403':
          $ref: '#/components/responses/device-removed-or-forbidden-or-no-device-key-or-signature-required-limited'
        '404':
          $ref: '#/components/responses/not-found-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '413':
          $ref: '#/components/responses/too-large-limited'
        '422':
          $ref: '#/components/responses/signature-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/disk-full-or-draining-or-unavailable-limited'
        '431':
          description: The request header is too large
  /v1/tokens:
    delete:
      summary: Remove the device that calls
      operationId: deleteTokens
      security:
      - token: []
      parameters:
      - name: Quipu-Signature
        in: header
        required: false
        description: The challenge and the device's signature (protocol.md, Signed requests). Omit
          it to obtain a challenge
        schema:
          type: string
          pattern: ^[A-Za-z0-9_-]*$
          minLength: 107
          maxLength: 107
      responses:
        '204':
          description: Done
          headers:
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
        '400':
          $ref: '#/components/responses/bad-request-limited'
        '401':
          $ref: '#/components/responses/token-expired-or-token-invalid-or-token-missing-limited'
        '403':
          $ref: '#/components/responses/device-removed-or-no-device-key-or-signature-required-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '413':
          $ref: '#/components/responses/too-large-limited'
        '422':
          $ref: '#/components/responses/signature-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/disk-full-or-draining-or-unavailable-limited'
        '431':
          description: The request header is too large
  /v1/accounts/me:
    delete:
      summary: Erase the account for ever
      operationId: deleteAccountsMe
      security:
      - token: []
      parameters:
      - name: Quipu-Signature
        in: header
        required: false
        description: The challenge and the device's signature (protocol.md, Signed requests). Omit
          it to obtain a challenge
        schema:
          type: string
          pattern: ^[A-Za-z0-9_-]*$
          minLength: 107
          maxLength: 107
      responses:
        '204':
          description: Done
          headers:
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
        '400':
          $ref: '#/components/responses/bad-request-limited'
        '401':
          $ref: '#/components/responses/token-expired-or-token-invalid-or-token-missing-limited'
        '403':
          $ref: '#/components/responses/device-removed-or-forbidden-or-no-device-key-or-signature-required-limited'
        '409':
          $ref: '#/components/responses/held-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '413':
          $ref: '#/components/responses/too-large-limited'
        '422':
          $ref: '#/components/responses/signature-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/disk-full-or-draining-or-unavailable-limited'
        '431':
          description: The request header is too large
  /v1/media:
    options:
      summary: What this server can of tus 1.0.0
      operationId: optionsMedia
      security: []
      parameters: []
      responses:
        '204':
          description: Done
          headers:
            Tus-Version:
              schema:
                type: string
            Tus-Extension:
              schema:
                type: string
            Tus-Max-Size:
              schema:
                type: string
            Tus-Checksum-Algorithm:
              schema:
                type: string
        '400':
          $ref: '#/components/responses/bad-request'
        '404':
          $ref: '#/components/responses/no-media'
        '411':
          $ref: '#/components/responses/length-required'
        '413':
          $ref: '#/components/responses/too-large'
        '500':
          $ref: '#/components/responses/internal'
        '431':
          description: The request header is too large
    post:
      summary: Begin an upload, whose URL is in Location; with `ticket` one that needs no token
      description: 'Sent again: the same, where both have one Idempotency-Key.'
      operationId: postMedia
      security:
      - token: []
      parameters:
      - name: ticket
        in: query
        required: false
        schema:
          type: integer
          minimum: 0
          maximum: 4294967295
      - name: Idempotency-Key
        in: header
        required: false
        description: Chosen by the client, the same for all tries of one request
        schema:
          type: string
          minLength: 1
          maxLength: 64
      - name: Tus-Resumable
        in: header
        required: false
        schema:
          type: string
        example: 1.0.0
      - name: Upload-Length
        in: header
        required: false
        schema:
          type: string
        example: '5'
      - name: Upload-Metadata
        in: header
        required: false
        schema:
          type: string
        example: digest LPJNul+wow4m6DsqxbninhsWHlwfp0JecwQzYpOLmCQ=
      responses:
        '201':
          description: Done
          headers:
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
            Location:
              schema:
                type: string
            Upload-Offset:
              schema:
                type: string
            Upload-Expires:
              schema:
                type: string
        '400':
          $ref: '#/components/responses/bad-request-limited'
        '401':
          $ref: '#/components/responses/token-expired-or-token-invalid-or-token-missing-limited'
        '403':
          $ref: '#/components/responses/device-removed-limited'
        '404':
          $ref: '#/components/responses/no-media-limited'
        '410':
          $ref: '#/components/responses/gone-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '412':
          $ref: '#/components/responses/tus-version-limited'
        '413':
          $ref: '#/components/responses/media-quota-or-too-large-limited'
        '415':
          $ref: '#/components/responses/media-type-limited'
        '422':
          $ref: '#/components/responses/digest-limited'
        '423':
          $ref: '#/components/responses/upload-locked-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '460':
          $ref: '#/components/responses/checksum-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/disk-full-or-draining-or-unavailable-limited'
        '431':
          description: The request header is too large
  /v1/media/{media}:
    patch:
      summary: The bytes from Upload-Offset on
      operationId: patchMediaMedia
      security:
      - token: []
      - {}
      parameters:
      - name: media
        in: path
        required: true
        schema:
          type: string
        example: 3f0c1d52a7e64b8e9d2a7c51f08b6e44
      - name: by
        in: query
        required: false
        schema:
          type: string
      - name: expires
        in: query
        required: false
        schema:
          type: integer
          minimum: 0
          maximum: 9007199254740991
      - name: sig
        in: query
        required: false
        schema:
          type: string
      - name: Tus-Resumable
        in: header
        required: false
        schema:
          type: string
        example: 1.0.0
      - name: Upload-Offset
        in: header
        required: false
        schema:
          type: string
        example: '0'
      requestBody:
        required: true
        content:
          application/offset+octet-stream:
            schema:
              type: string
              format: binary
            example: hello
      responses:
        '204':
          description: Done
          headers:
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
            Upload-Offset:
              schema:
                type: string
        '400':
          $ref: '#/components/responses/bad-request-limited'
        '401':
          $ref: '#/components/responses/token-expired-or-token-invalid-or-token-missing-limited'
        '403':
          $ref: '#/components/responses/device-removed-or-url-expired-or-url-signature-limited'
        '404':
          $ref: '#/components/responses/no-media-or-not-found-limited'
        '409':
          $ref: '#/components/responses/upload-offset-limited'
        '410':
          $ref: '#/components/responses/gone-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '412':
          $ref: '#/components/responses/tus-version-limited'
        '413':
          $ref: '#/components/responses/too-large-limited'
        '415':
          $ref: '#/components/responses/media-type-limited'
        '422':
          $ref: '#/components/responses/digest-limited'
        '423':
          $ref: '#/components/responses/upload-locked-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '460':
          $ref: '#/components/responses/checksum-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/disk-full-or-draining-or-unavailable-limited'
        '431':
          description: The request header is too large
    head:
      summary: How far an upload is (with Tus-Resumable and a token, or a ticket); else as GET
      operationId: headMediaMedia
      security:
      - token: []
      - {}
      parameters:
      - name: media
        in: path
        required: true
        schema:
          type: string
        example: 3f0c1d52a7e64b8e9d2a7c51f08b6e44
      - name: by
        in: query
        required: false
        schema:
          type: string
      - name: expires
        in: query
        required: false
        schema:
          type: integer
          minimum: 0
          maximum: 9007199254740991
      - name: sig
        in: query
        required: false
        schema:
          type: string
      - name: Tus-Resumable
        in: header
        required: false
        schema:
          type: string
        example: 1.0.0
      responses:
        '200':
          description: Done
          headers:
            Upload-Offset:
              schema:
                type: string
            Upload-Length:
              schema:
                type: string
        '400':
          $ref: '#/components/responses/bad-request'
        '401':
          $ref: '#/components/responses/token-expired-or-token-invalid-or-token-missing'
        '403':
          $ref: '#/components/responses/device-removed-or-url-expired-or-url-signature'
        '404':
          $ref: '#/components/responses/no-media-or-not-found'
        '410':
          $ref: '#/components/responses/gone'
        '411':
          $ref: '#/components/responses/length-required'
        '412':
          $ref: '#/components/responses/tus-version'
        '413':
          $ref: '#/components/responses/too-large'
        '422':
          $ref: '#/components/responses/digest'
        '423':
          $ref: '#/components/responses/upload-locked'
        '500':
          $ref: '#/components/responses/internal'
        '503':
          $ref: '#/components/responses/disk-full-or-draining-or-unavailable'
        '431':
          description: The request header is too large
    get:
      summary: The object, or a range of it; or 302 to where it lies, unless `here` is 1
      operationId: getMediaMedia
      security:
      - token: []
      - {}
      parameters:
      - name: media
        in: path
        required: true
        schema:
          type: string
        example: 3f0c1d52a7e64b8e9d2a7c51f08b6e44
      - name: expires
        in: query
        required: false
        schema:
          type: integer
          minimum: 0
          maximum: 9007199254740991
      - name: sig
        in: query
        required: false
        schema:
          type: string
      - name: here
        in: query
        required: false
        schema:
          type: integer
          minimum: 0
          maximum: 4294967295
      - name: If-None-Match
        in: header
        required: false
        description: 'An ETag: 304 when it is still that version'
        schema:
          type: string
      responses:
        '200':
          description: Done
          headers:
            ETag:
              $ref: '#/components/headers/ETag'
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
          content:
            application/octet-stream:
              schema:
                type: string
        '206':
          description: The bytes that Range asks for
        '302':
          description: It is at Location
          headers:
            Location:
              schema:
                type: string
        '400':
          $ref: '#/components/responses/bad-request-limited'
        '401':
          $ref: '#/components/responses/token-expired-or-token-invalid-or-token-missing-limited'
        '403':
          $ref: '#/components/responses/device-removed-or-url-expired-or-url-signature-limited'
        '404':
          $ref: '#/components/responses/no-media-or-not-found-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '412':
          $ref: '#/components/responses/if-match-limited'
        '413':
          $ref: '#/components/responses/too-large-limited'
        '416':
          $ref: '#/components/responses/range-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/draining-or-unavailable-limited'
        '431':
          description: The request header is too large
        '304':
          description: It is still that version
          headers:
            ETag:
              $ref: '#/components/headers/ETag'
    delete:
      summary: An upload or an object of one's own goes
      operationId: deleteMediaMedia
      security:
      - token: []
      parameters:
      - name: media
        in: path
        required: true
        schema:
          type: string
        example: 3f0c1d52a7e64b8e9d2a7c51f08b6e44
      responses:
        '204':
          description: Done
          headers:
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
        '400':
          $ref: '#/components/responses/bad-request-limited'
        '401':
          $ref: '#/components/responses/token-expired-or-token-invalid-or-token-missing-limited'
        '403':
          $ref: '#/components/responses/device-removed-limited'
        '404':
          $ref: '#/components/responses/no-media-or-not-found-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '413':
          $ref: '#/components/responses/too-large-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/disk-full-or-draining-or-unavailable-limited'
        '431':
          description: The request header is too large
  /v1/media/{media}/url:
    post:
      summary: A URL that needs no token for a while
      description: 'Sent again: another URL.'
      operationId: postMediaMediaUrl
      security:
      - token: []
      parameters:
      - name: media
        in: path
        required: true
        schema:
          type: string
        example: 3f0c1d52a7e64b8e9d2a7c51f08b6e44
      responses:
        '200':
          description: Done
          headers:
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
          content:
            application/json:
              schema:
                type: object
                properties:
                  url:
                    type: string
                  expires_in:
                    type: integer
                    minimum: 0
                    maximum: 4294967295
                required:
                - url
                - expires_in
        '400':
          $ref: '#/components/responses/bad-request-limited'
        '401':
          $ref: '#/components/responses/token-expired-or-token-invalid-or-token-missing-limited'
        '403':
          $ref: '#/components/responses/device-removed-limited'
        '404':
          $ref: '#/components/responses/no-media-or-not-found-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '413':
          $ref: '#/components/responses/too-large-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/draining-or-unavailable-limited'
        '431':
          description: The request header is too large
  /v1/pictures:
    post:
      summary: A picture that everybody may see; it is made anew, and nothing else of it is kept
      description: 'Sent again: the same, where both have one Idempotency-Key.'
      operationId: postPictures
      security:
      - token: []
      parameters:
      - name: Idempotency-Key
        in: header
        required: false
        description: Chosen by the client, the same for all tries of one request
        schema:
          type: string
          minLength: 1
          maxLength: 64
      requestBody:
        required: true
        content:
          image/gif:
            schema:
              type: string
              format: binary
            example: "GIF89a\x02\0\x01\0\x80\0\0ÿ\0\0\0\0ÿ,\0\0\0\0\x02\0\x01\0\0\x02\x02D\n\0;"
      responses:
        '201':
          description: Done
          headers:
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
            Location:
              schema:
                type: string
          content:
            application/json:
              schema:
                type: object
                properties:
                  id:
                    type: string
                  width:
                    type: integer
                    minimum: 0
                    maximum: 4294967295
                  height:
                    type: integer
                    minimum: 0
                    maximum: 4294967295
                  blurhash:
                    type: string
                  thumbnail:
                    type: string
                    pattern: ^[A-Za-z0-9_-]*$
                required:
                - id
                - width
                - height
                - blurhash
                - thumbnail
        '400':
          $ref: '#/components/responses/bad-request-limited'
        '401':
          $ref: '#/components/responses/token-expired-or-token-invalid-or-token-missing-limited'
        '403':
          $ref: '#/components/responses/device-removed-limited'
        '404':
          $ref: '#/components/responses/no-media-or-no-pictures-limited'
        '410':
          $ref: '#/components/responses/gone-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '413':
          $ref: '#/components/responses/media-quota-or-too-large-limited'
        '415':
          $ref: '#/components/responses/media-type-limited'
        '422':
          $ref: '#/components/responses/picture-limited'
        '423':
          $ref: '#/components/responses/upload-locked-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/busy-or-disk-full-or-draining-or-unavailable-limited'
        '431':
          description: The request header is too large
  /v1/pictures/{picture}:
    get:
      summary: The picture, for whoever knows its id
      operationId: getPicturesPicture
      security: []
      parameters:
      - name: picture
        in: path
        required: true
        schema:
          type: string
        example: 91b7e20c44d84f1aa3c95be7d01f6a83
      - name: If-None-Match
        in: header
        required: false
        description: 'An ETag: 304 when it is still that version'
        schema:
          type: string
      responses:
        '200':
          description: Done
          headers:
            ETag:
              $ref: '#/components/headers/ETag'
            RateLimit-Policy:
              $ref: '#/components/headers/RateLimit-Policy'
            RateLimit:
              $ref: '#/components/headers/RateLimit'
          content:
            image/webp:
              schema:
                type: string
        '206':
          description: The bytes that Range asks for
        '302':
          description: It is at Location
          headers:
            Location:
              schema:
                type: string
        '400':
          $ref: '#/components/responses/bad-request-limited'
        '404':
          $ref: '#/components/responses/no-media-or-not-found-limited'
        '411':
          $ref: '#/components/responses/length-required-limited'
        '412':
          $ref: '#/components/responses/if-match-limited'
        '413':
          $ref: '#/components/responses/too-large-limited'
        '416':
          $ref: '#/components/responses/range-limited'
        '429':
          $ref: '#/components/responses/rate-limited'
        '500':
          $ref: '#/components/responses/internal-limited'
        '503':
          $ref: '#/components/responses/draining-or-unavailable-limited'
        '431':
          description: The request header is too large
        '304':
          description: It is still that version
          headers:
            ETag:
              $ref: '#/components/headers/ETag'
components:
  securitySchemes:
    token:
      type: http
      scheme: bearer
      bearerFormat: JWT
  headers:
    Quipu-Challenge:
      description: Sign this and repeat the request
      schema:
        type: string
        pattern: ^[A-Za-z0-9_-]*$
    Retry-After:
      description: Seconds; not before
      schema:
        type: integer
        minimum: 1
    RateLimit-Policy:
      description: So many (q) in so many seconds (w)
      schema:
        type: string
        pattern: ^"[a-z-]+";q=[0-9]+;w=[0-9]+$
    RateLimit:
      description: So many are left (r), all are back in so many seconds (t)
      schema:
        type: string
        pattern: ^"[a-z-]+";r=[0-9]+;t=[0-9]+$
    ETag:
      description: The version
      schema:
        type: string
        pattern: ^"[0-9a-f]+"$
  responses:
    ahead-limited:
      description: '`ahead`: Cursor is beyond the end of the inbox'
      headers:
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            ahead:
              $ref: '#/components/examples/ahead'
    bad-request:
      description: '`bad-request`: Malformed request'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            bad-request:
              $ref: '#/components/examples/bad-request'
    bad-request-limited:
      description: '`bad-request`: Malformed request'
      headers:
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            bad-request:
              $ref: '#/components/examples/bad-request'
    bad-request-or-clock-limited:
      description: '`bad-request`: Malformed request; `clock`: Lamport clock is too far ahead'
      headers:
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            bad-request:
              $ref: '#/components/examples/bad-request'
            clock:
              $ref: '#/components/examples/clock'
    bad-request-or-subprotocol:
      description: '`bad-request`: Malformed request; `subprotocol`: No subprotocol in common'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            bad-request:
              $ref: '#/components/examples/bad-request'
            subprotocol:
              $ref: '#/components/examples/subprotocol'
    busy-or-disk-full-or-draining-or-mailbox-full-or-unavailable-limited:
      description: '`busy`: Too much is under way; `disk-full`: No room on the disks of the cluster;
        `draining`: The server is going away; `mailbox-full`: Mailbox is full; `unavailable`: The
        shard has no leader to answer'
      headers:
        Retry-After:
          $ref: '#/components/headers/Retry-After'
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            busy:
              $ref: '#/components/examples/busy'
            disk-full:
              $ref: '#/components/examples/disk-full'
            draining:
              $ref: '#/components/examples/draining'
            mailbox-full:
              $ref: '#/components/examples/mailbox-full'
            unavailable:
              $ref: '#/components/examples/unavailable'
    busy-or-disk-full-or-draining-or-unavailable-limited:
      description: '`busy`: Too much is under way; `disk-full`: No room on the disks of the cluster;
        `draining`: The server is going away; `unavailable`: The shard has no leader to answer'
      headers:
        Retry-After:
          $ref: '#/components/headers/Retry-After'
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            busy:
              $ref: '#/components/examples/busy'
            disk-full:
              $ref: '#/components/examples/disk-full'
            draining:
              $ref: '#/components/examples/draining'
            unavailable:
              $ref: '#/components/examples/unavailable'
    challenge-required-limited:
      description: '`challenge-required`: Something is to be solved first'
      headers:
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            challenge-required:
              $ref: '#/components/examples/challenge-required'
    changed-meanwhile-limited:
      description: '`changed-meanwhile`: Somebody else has changed it meanwhile'
      headers:
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            changed-meanwhile:
              $ref: '#/components/examples/changed-meanwhile'
    checksum-limited:
      description: '`checksum`: The part has another checksum'
      headers:
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            checksum:
              $ref: '#/components/examples/checksum'
    contacts-full-limited:
      description: '`contacts-full`: No room for another contact'
      headers:
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            contacts-full:
              $ref: '#/components/examples/contacts-full'
    device-mismatch-or-gap-or-seq-conflict-or-settled-limited:
      description: '`device-mismatch`: The account has other devices; `gap`: The send named by after
        has not been appended; `seq-conflict`: Sequence number used for another message; `settled`:
        Sequence number is settled already'
      headers:
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            device-mismatch:
              $ref: '#/components/examples/device-mismatch'
            gap:
              $ref: '#/components/examples/gap'
            seq-conflict:
              $ref: '#/components/examples/seq-conflict'
            settled:
              $ref: '#/components/examples/settled'
    device-mismatch-or-identity-or-list-epoch-limited:
      description: '`device-mismatch`: The account has other devices; `identity`: Another identity
        than the one that is known; `list-epoch`: Not the list that follows the newest one'
      headers:
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            device-mismatch:
              $ref: '#/components/examples/device-mismatch'
            identity:
              $ref: '#/components/examples/identity'
            list-epoch:
              $ref: '#/components/examples/list-epoch'
    device-removed-limited:
      description: '`device-removed`: Device was removed'
      headers:
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            device-removed:
              $ref: '#/components/examples/device-removed'
    device-removed-or-forbidden-limited:
      description: '`device-removed`: Device was removed; `forbidden`: Not for this device'
      headers:
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            device-removed:
              $ref: '#/components/examples/device-removed'
            forbidden:
              $ref: '#/components/examples/forbidden'
    device-removed-or-forbidden-or-link-or-role-limited:
      description: '`device-removed`: Device was removed; `forbidden`: Not for this device; `link`:
        The group has no such invitation link; `role`: The role in the group does not allow it'
      headers:
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            device-removed:
              $ref: '#/components/examples/device-removed'
            forbidden:
              $ref: '#/components/examples/forbidden'
            link:
              $ref: '#/components/examples/link'
            role:
              $ref: '#/components/examples/role'
    device-removed-or-forbidden-or-no-device-key-or-signature-required-limited:
      description: '`device-removed`: Device was removed; `forbidden`: Not for this device; `no-device-key`:
        The device has no key to sign with; `signature-required`: The request needs a device signature'
      headers:
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
        Quipu-Challenge:
          $ref: '#/components/headers/Quipu-Challenge'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            device-removed:
              $ref: '#/components/examples/device-removed'
            forbidden:
              $ref: '#/components/examples/forbidden'
            no-device-key:
              $ref: '#/components/examples/no-device-key'
            signature-required:
              $ref: '#/components/examples/signature-required'
    device-removed-or-no-device-key-or-signature-required-limited:
      description: '`device-removed`: Device was removed; `no-device-key`: The device has no key to
        sign with; `signature-required`: The request needs a device signature'
      headers:
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
        Quipu-Challenge:
          $ref: '#/components/headers/Quipu-Challenge'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            device-removed:
              $ref: '#/components/examples/device-removed'
            no-device-key:
              $ref: '#/components/examples/no-device-key'
            signature-required:
              $ref: '#/components/examples/signature-required'
    device-removed-or-not-member-or-role-limited:
      description: '`device-removed`: Device was removed; `not-member`: Not a member of the group;
        `role`: The role in the group does not allow it'
      headers:
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            device-removed:
              $ref: '#/components/examples/device-removed'
            not-member:
              $ref: '#/components/examples/not-member'
            role:
              $ref: '#/components/examples/role'
    device-removed-or-url-expired-or-url-signature:
      description: '`device-removed`: Device was removed; `url-expired`: The URL has expired; `url-signature`:
        The URL was not signed here'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            device-removed:
              $ref: '#/components/examples/device-removed'
            url-expired:
              $ref: '#/components/examples/url-expired'
            url-signature:
              $ref: '#/components/examples/url-signature'
    device-removed-or-url-expired-or-url-signature-limited:
      description: '`device-removed`: Device was removed; `url-expired`: The URL has expired; `url-signature`:
        The URL was not signed here'
      headers:
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            device-removed:
              $ref: '#/components/examples/device-removed'
            url-expired:
              $ref: '#/components/examples/url-expired'
            url-signature:
              $ref: '#/components/examples/url-signature'
    device-stale-limited:
      description: '`device-stale`: A device was removed'
      headers:
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            device-stale:
              $ref: '#/components/examples/device-stale'
    digest:
      description: '`digest`: The bytes have another digest than was promised'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            digest:
              $ref: '#/components/examples/digest'
    digest-limited:
      description: '`digest`: The bytes have another digest than was promised'
      headers:
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            digest:
              $ref: '#/components/examples/digest'
    disk-full-or-draining-or-group-busy-or-unavailable-limited:
      description: '`disk-full`: No room on the disks of the cluster; `draining`: The server is going
        away; `group-busy`: The group changes too fast; `unavailable`: The shard has no leader to
        answer'
      headers:
        Retry-After:
          $ref: '#/components/headers/Retry-After'
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            disk-full:
              $ref: '#/components/examples/disk-full'
            draining:
              $ref: '#/components/examples/draining'
            group-busy:
              $ref: '#/components/examples/group-busy'
            unavailable:
              $ref: '#/components/examples/unavailable'
    disk-full-or-draining-or-unavailable:
      description: '`disk-full`: No room on the disks of the cluster; `draining`: The server is going
        away; `unavailable`: The shard has no leader to answer'
      headers:
        Retry-After:
          $ref: '#/components/headers/Retry-After'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            disk-full:
              $ref: '#/components/examples/disk-full'
            draining:
              $ref: '#/components/examples/draining'
            unavailable:
              $ref: '#/components/examples/unavailable'
    disk-full-or-draining-or-unavailable-limited:
      description: '`disk-full`: No room on the disks of the cluster; `draining`: The server is going
        away; `unavailable`: The shard has no leader to answer'
      headers:
        Retry-After:
          $ref: '#/components/headers/Retry-After'
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            disk-full:
              $ref: '#/components/examples/disk-full'
            draining:
              $ref: '#/components/examples/draining'
            unavailable:
              $ref: '#/components/examples/unavailable'
    disk-refused-or-draining-or-no-leader:
      description: '`disk-refused`: Peers know another disk of this node; `draining`: The server is
        going away; `no-leader`: Some shard has no leader, or a replica is faulty'
      headers:
        Retry-After:
          $ref: '#/components/headers/Retry-After'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            disk-refused:
              $ref: '#/components/examples/disk-refused'
            draining:
              $ref: '#/components/examples/draining'
            no-leader:
              $ref: '#/components/examples/no-leader'
    draining:
      description: '`draining`: The server is going away'
      headers:
        Retry-After:
          $ref: '#/components/headers/Retry-After'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            draining:
              $ref: '#/components/examples/draining'
    draining-or-unavailable-limited:
      description: '`draining`: The server is going away; `unavailable`: The shard has no leader to
        answer'
      headers:
        Retry-After:
          $ref: '#/components/headers/Retry-After'
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            draining:
              $ref: '#/components/examples/draining'
            unavailable:
              $ref: '#/components/examples/unavailable'
    exists-limited:
      description: '`exists`: Already exists'
      headers:
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            exists:
              $ref: '#/components/examples/exists'
    exists-or-group-full-or-member-limited:
      description: '`exists`: Already exists; `group-full`: Member limit reached; `member`: Already
        a member of the group'
      headers:
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            exists:
              $ref: '#/components/examples/exists'
            group-full:
              $ref: '#/components/examples/group-full'
            member:
              $ref: '#/components/examples/member'
    exists-or-not-verified-limited:
      description: '`exists`: Already exists; `not-verified`: The number was not verified yet'
      headers:
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            exists:
              $ref: '#/components/examples/exists'
            not-verified:
              $ref: '#/components/examples/not-verified'
    exists-or-not-verified-or-superseded-limited:
      description: '`exists`: Already exists; `not-verified`: The number was not verified yet; `superseded`:
        The number was registered again meanwhile'
      headers:
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            exists:
              $ref: '#/components/examples/exists'
            not-verified:
              $ref: '#/components/examples/not-verified'
            superseded:
              $ref: '#/components/examples/superseded'
    exists-or-too-many-devices-limited:
      description: '`exists`: Already exists; `too-many-devices`: Device limit reached'
      headers:
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            exists:
              $ref: '#/components/examples/exists'
            too-many-devices:
              $ref: '#/components/examples/too-many-devices'
    forbidden:
      description: '`forbidden`: Not for this device'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            forbidden:
              $ref: '#/components/examples/forbidden'
    gap-or-group-epoch-or-seq-conflict-or-settled-limited:
      description: '`gap`: The send named by after has not been appended; `group-epoch`: The group
        has changed; `seq-conflict`: Sequence number used for another message; `settled`: Sequence
        number is settled already'
      headers:
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            gap:
              $ref: '#/components/examples/gap'
            group-epoch:
              $ref: '#/components/examples/group-epoch'
            seq-conflict:
              $ref: '#/components/examples/seq-conflict'
            settled:
              $ref: '#/components/examples/settled'
    gone:
      description: '`gone`: It is gone for good'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            gone:
              $ref: '#/components/examples/gone'
    gone-limited:
      description: '`gone`: It is gone for good'
      headers:
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            gone:
              $ref: '#/components/examples/gone'
    group-epoch-or-group-full-or-group-history-or-member-or-no-target-limited:
      description: '`group-epoch`: The group has changed; `group-full`: Member limit reached; `group-history`:
        Not made on top of the group''s last change; `member`: Already a member of the group; `no-target`:
        Not a member of the group: whom it is about'
      headers:
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            group-epoch:
              $ref: '#/components/examples/group-epoch'
            group-full:
              $ref: '#/components/examples/group-full'
            group-history:
              $ref: '#/components/examples/group-history'
            member:
              $ref: '#/components/examples/member'
            no-target:
              $ref: '#/components/examples/no-target'
    held-limited:
      description: '`held`: An audit hold keeps it'
      headers:
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            held:
              $ref: '#/components/examples/held'
    if-match-limited:
      description: '`if-match`: It is another version by now'
      headers:
        ETag:
          $ref: '#/components/headers/ETag'
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            if-match:
              $ref: '#/components/examples/if-match'
    internal:
      description: '`internal`: Internal error'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            internal:
              $ref: '#/components/examples/internal'
    internal-limited:
      description: '`internal`: Internal error'
      headers:
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            internal:
              $ref: '#/components/examples/internal'
    length-required:
      description: '`length-required`: A body needs a Content-Length'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            length-required:
              $ref: '#/components/examples/length-required'
    length-required-limited:
      description: '`length-required`: A body needs a Content-Length'
      headers:
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            length-required:
              $ref: '#/components/examples/length-required'
    media-quota-or-too-large-limited:
      description: '`media-quota`: No room for it among what the account has uploaded; `too-large`:
        Too large'
      headers:
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            media-quota:
              $ref: '#/components/examples/media-quota'
            too-large:
              $ref: '#/components/examples/too-large'
    media-type-limited:
      description: '`media-type`: The body is not JSON'
      headers:
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            media-type:
              $ref: '#/components/examples/media-type'
    no-carrier:
      description: '`no-carrier`: This cluster wakes no such devices'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            no-carrier:
              $ref: '#/components/examples/no-carrier'
    no-carrier-limited:
      description: '`no-carrier`: This cluster wakes no such devices'
      headers:
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            no-carrier:
              $ref: '#/components/examples/no-carrier'
    no-log-or-not-found-limited:
      description: '`no-log`: This cluster signs no key log; `not-found`: Not found'
      headers:
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            no-log:
              $ref: '#/components/examples/no-log'
            not-found:
              $ref: '#/components/examples/not-found'
    no-media:
      description: '`no-media`: This cluster takes no files'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            no-media:
              $ref: '#/components/examples/no-media'
    no-media-limited:
      description: '`no-media`: This cluster takes no files'
      headers:
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            no-media:
              $ref: '#/components/examples/no-media'
    no-media-or-no-pictures-limited:
      description: '`no-media`: This cluster takes no files; `no-pictures`: This server has no quipu-image'
      headers:
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            no-media:
              $ref: '#/components/examples/no-media'
            no-pictures:
              $ref: '#/components/examples/no-pictures'
    no-media-or-not-found:
      description: '`no-media`: This cluster takes no files; `not-found`: Not found'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            no-media:
              $ref: '#/components/examples/no-media'
            not-found:
              $ref: '#/components/examples/not-found'
    no-media-or-not-found-limited:
      description: '`no-media`: This cluster takes no files; `not-found`: Not found'
      headers:
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            no-media:
              $ref: '#/components/examples/no-media'
            not-found:
              $ref: '#/components/examples/not-found'
    not-found-limited:
      description: '`not-found`: Not found'
      headers:
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            not-found:
              $ref: '#/components/examples/not-found'
    not-found-or-unknown-recipient-limited:
      description: '`not-found`: Not found; `unknown-recipient`: No such account'
      headers:
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            not-found:
              $ref: '#/components/examples/not-found'
            unknown-recipient:
              $ref: '#/components/examples/unknown-recipient'
    not-listed-limited:
      description: '`not-listed`: The device is not on the signed list'
      headers:
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            not-listed:
              $ref: '#/components/examples/not-listed'
    not-reachable-limited:
      description: '`not-reachable`: The number gets no messages'
      headers:
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            not-reachable:
              $ref: '#/components/examples/not-reachable'
    picture-limited:
      description: '`picture`: No picture that is taken'
      headers:
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            picture:
              $ref: '#/components/examples/picture'
    prekeys-empty-limited:
      description: '`prekeys-empty`: No prekey is left'
      headers:
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            prekeys-empty:
              $ref: '#/components/examples/prekeys-empty'
    range-limited:
      description: '`range`: The object has no such bytes'
      headers:
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            range:
              $ref: '#/components/examples/range'
    rate-limited:
      description: '`rate`: Too many; later'
      headers:
        Retry-After:
          $ref: '#/components/headers/Retry-After'
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            rate:
              $ref: '#/components/examples/rate'
    registration-lock-limited:
      description: '`registration-lock`: The number has a registration lock'
      headers:
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            registration-lock:
              $ref: '#/components/examples/registration-lock'
    signature-limited:
      description: '`signature`: A signature does not hold'
      headers:
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            signature:
              $ref: '#/components/examples/signature'
    storage-quota-or-too-large-limited:
      description: '`storage-quota`: The account has used up its storage quota; `too-large`: Too large'
      headers:
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            storage-quota:
              $ref: '#/components/examples/storage-quota'
            too-large:
              $ref: '#/components/examples/too-large'
    token-expired-or-token-invalid-or-token-missing:
      description: '`token-expired`: The token was refused; `token-invalid`: The token was refused;
        `token-missing`: The token was refused'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            token-expired:
              $ref: '#/components/examples/token-expired'
            token-invalid:
              $ref: '#/components/examples/token-invalid'
            token-missing:
              $ref: '#/components/examples/token-missing'
    token-expired-or-token-invalid-or-token-missing-limited:
      description: '`token-expired`: The token was refused; `token-invalid`: The token was refused;
        `token-missing`: The token was refused'
      headers:
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            token-expired:
              $ref: '#/components/examples/token-expired'
            token-invalid:
              $ref: '#/components/examples/token-invalid'
            token-missing:
              $ref: '#/components/examples/token-missing'
    token-invalid-limited:
      description: '`token-invalid`: The token was refused'
      headers:
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            token-invalid:
              $ref: '#/components/examples/token-invalid'
    too-large:
      description: '`too-large`: Too large'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            too-large:
              $ref: '#/components/examples/too-large'
    too-large-limited:
      description: '`too-large`: Too large'
      headers:
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            too-large:
              $ref: '#/components/examples/too-large'
    tus-version:
      description: '`tus-version`: Tus-Resumable: 1.0.0 is needed'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            tus-version:
              $ref: '#/components/examples/tus-version'
    tus-version-limited:
      description: '`tus-version`: Tus-Resumable: 1.0.0 is needed'
      headers:
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            tus-version:
              $ref: '#/components/examples/tus-version'
    unknown-recipient-limited:
      description: '`unknown-recipient`: No such account'
      headers:
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            unknown-recipient:
              $ref: '#/components/examples/unknown-recipient'
    upgrade-required:
      description: '`upgrade-required`: This is a WebSocket of version 13'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            upgrade-required:
              $ref: '#/components/examples/upgrade-required'
    upload-locked:
      description: '`upload-locked`: Somebody else is writing this upload'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            upload-locked:
              $ref: '#/components/examples/upload-locked'
    upload-locked-limited:
      description: '`upload-locked`: Somebody else is writing this upload'
      headers:
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            upload-locked:
              $ref: '#/components/examples/upload-locked'
    upload-offset-limited:
      description: '`upload-offset`: The upload is elsewhere'
      headers:
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            upload-offset:
              $ref: '#/components/examples/upload-offset'
    wrong-code-limited:
      description: '`wrong-code`: It is another code'
      headers:
        RateLimit-Policy:
          $ref: '#/components/headers/RateLimit-Policy'
        RateLimit:
          $ref: '#/components/headers/RateLimit'
      content:
        application/problem+json:
          schema:
            $ref: '#/components/schemas/Problem'
          examples:
            wrong-code:
              $ref: '#/components/examples/wrong-code'
  examples:
    unknown-recipient:
      value:
        type: /problems/unknown-recipient
        title: No such account
        status: 404
    seq-conflict:
      value:
        type: /problems/seq-conflict
        title: Sequence number used for another message
        status: 409
    settled:
      value:
        type: /problems/settled
        title: Sequence number is settled already
        status: 409
    gap:
      value:
        type: /problems/gap
        title: The send named by after has not been appended
        status: 409
    clock:
      value:
        type: /problems/clock
        title: Lamport clock is too far ahead
        status: 400
    mailbox-full:
      value:
        type: /problems/mailbox-full
        title: Mailbox is full
        status: 503
    exists:
      value:
        type: /problems/exists
        title: Already exists
        status: 409
    device-removed:
      value:
        type: /problems/device-removed
        title: Device was removed
        status: 403
    too-many-devices:
      value:
        type: /problems/too-many-devices
        title: Device limit reached
        status: 409
    bad-request:
      value:
        type: /problems/bad-request
        title: Malformed request
        status: 400
    not-found:
      value:
        type: /problems/not-found
        title: Not found
        status: 404
    too-large:
      value:
        type: /problems/too-large
        title: Too large
        status: 413
    ahead:
      value:
        type: /problems/ahead
        title: Cursor is beyond the end of the inbox
        status: 409
    disk-full:
      value:
        type: /problems/disk-full
        title: No room on the disks of the cluster
        status: 503
    held:
      value:
        type: /problems/held
        title: An audit hold keeps it
        status: 409
    changed-meanwhile:
      value:
        type: /problems/changed-meanwhile
        title: Somebody else has changed it meanwhile
        status: 409
    device-mismatch:
      value:
        type: /problems/device-mismatch
        title: The account has other devices
        status: 409
    device-stale:
      value:
        type: /problems/device-stale
        title: A device was removed
        status: 410
    list-epoch:
      value:
        type: /problems/list-epoch
        title: Not the list that follows the newest one
        status: 409
    signature:
      value:
        type: /problems/signature
        title: A signature does not hold
        status: 422
    prekeys-empty:
      value:
        type: /problems/prekeys-empty
        title: No prekey is left
        status: 409
    not-listed:
      value:
        type: /problems/not-listed
        title: The device is not on the signed list
        status: 409
    identity:
      value:
        type: /problems/identity
        title: Another identity than the one that is known
        status: 409
    rate:
      value:
        type: /problems/rate
        title: Too many; later
        status: 429
    gone:
      value:
        type: /problems/gone
        title: It is gone for good
        status: 410
    registration-lock:
      value:
        type: /problems/registration-lock
        title: The number has a registration lock
        status: 423
    wrong-code:
      value:
        type: /problems/wrong-code
        title: It is another code
        status: 422
    not-verified:
      value:
        type: /problems/not-verified
        title: The number was not verified yet
        status: 409
    superseded:
      value:
        type: /problems/superseded
        title: The number was registered again meanwhile
        status: 409
    forbidden:
      value:
        type: /problems/forbidden
        title: Not for this device
        status: 403
    not-member:
      value:
        type: /problems/not-member
        title: Not a member of the group
        status: 403
    role:
      value:
        type: /problems/role
        title: The role in the group does not allow it
        status: 403
    group-epoch:
      value:
        type: /problems/group-epoch
        title: The group has changed
        status: 409
    group-full:
      value:
        type: /problems/group-full
        title: Member limit reached
        status: 409
    group-busy:
      value:
        type: /problems/group-busy
        title: The group changes too fast
        status: 503
    no-target:
      value:
        type: /problems/no-target
        title: 'Not a member of the group: whom it is about'
        status: 409
    member:
      value:
        type: /problems/member
        title: Already a member of the group
        status: 409
    link:
      value:
        type: /problems/link
        title: The group has no such invitation link
        status: 403
    group-history:
      value:
        type: /problems/group-history
        title: Not made on top of the group's last change
        status: 409
    if-match:
      value:
        type: /problems/if-match
        title: It is another version by now
        status: 412
    contacts-full:
      value:
        type: /problems/contacts-full
        title: No room for another contact
        status: 409
    media-quota:
      value:
        type: /problems/media-quota
        title: No room for it among what the account has uploaded
        status: 413
    storage-quota:
      value:
        type: /problems/storage-quota
        title: The account has used up its storage quota
        status: 413
    subprotocol:
      value:
        type: /problems/subprotocol
        title: No subprotocol in common
        status: 400
    token-missing:
      value:
        type: /problems/token-missing
        title: The token was refused
        status: 401
    token-expired:
      value:
        type: /problems/token-expired
        title: The token was refused
        status: 401
    token-invalid:
      value:
        type: /problems/token-invalid
        title: The token was refused
        status: 401
    signature-required:
      value:
        type: /problems/signature-required
        title: The request needs a device signature
        status: 403
    no-device-key:
      value:
        type: /problems/no-device-key
        title: The device has no key to sign with
        status: 403
    no-log:
      value:
        type: /problems/no-log
        title: This cluster signs no key log
        status: 404
    no-media:
      value:
        type: /problems/no-media
        title: This cluster takes no files
        status: 404
    no-pictures:
      value:
        type: /problems/no-pictures
        title: This server has no quipu-image
        status: 404
    length-required:
      value:
        type: /problems/length-required
        title: A body needs a Content-Length
        status: 411
    media-type:
      value:
        type: /problems/media-type
        title: The body is not JSON
        status: 415
    url-signature:
      value:
        type: /problems/url-signature
        title: The URL was not signed here
        status: 403
    url-expired:
      value:
        type: /problems/url-expired
        title: The URL has expired
        status: 403
    no-carrier:
      value:
        type: /problems/no-carrier
        title: This cluster wakes no such devices
        status: 409
    upload-offset:
      value:
        type: /problems/upload-offset
        title: The upload is elsewhere
        status: 409
    tus-version:
      value:
        type: /problems/tus-version
        title: 'Tus-Resumable: 1.0.0 is needed'
        status: 412
    range:
      value:
        type: /problems/range
        title: The object has no such bytes
        status: 416
    picture:
      value:
        type: /problems/picture
        title: No picture that is taken
        status: 422
    digest:
      value:
        type: /problems/digest
        title: The bytes have another digest than was promised
        status: 422
    upload-locked:
      value:
        type: /problems/upload-locked
        title: Somebody else is writing this upload
        status: 423
    checksum:
      value:
        type: /problems/checksum
        title: The part has another checksum
        status: 460
    not-reachable:
      value:
        type: /problems/not-reachable
        title: The number gets no messages
        status: 422
    challenge-required:
      value:
        type: /problems/challenge-required
        title: Something is to be solved first
        status: 428
    upgrade-required:
      value:
        type: /problems/upgrade-required
        title: This is a WebSocket of version 13
        status: 426
    internal:
      value:
        type: /problems/internal
        title: Internal error
        status: 500
    busy:
      value:
        type: /problems/busy
        title: Too much is under way
        status: 503
    disk-refused:
      value:
        type: /problems/disk-refused
        title: Peers know another disk of this node
        status: 503
    draining:
      value:
        type: /problems/draining
        title: The server is going away
        status: 503
    no-leader:
      value:
        type: /problems/no-leader
        title: Some shard has no leader, or a replica is faulty
        status: 503
    unavailable:
      value:
        type: /problems/unavailable
        title: The shard has no leader to answer
        status: 503
  schemas:
    Contact:
      type: object
      properties:
        account:
          type: string
          pattern: ^[0-9a-f]{16}$
        accepted:
          type: boolean
        blocked:
          type: boolean
      required:
      - account
      - accepted
      - blocked
    Token:
      type: object
      properties:
        account:
          type: string
          pattern: ^[0-9a-f]{16}$
        device:
          type: integer
          minimum: 0
          maximum: 4294967295
        token:
          type: string
        expires_in:
          type: integer
          minimum: 0
          maximum: 4294967295
      required:
      - account
      - device
      - token
      - expires_in
    Prekeys:
      type: object
      properties:
        onetime:
          type: integer
          minimum: 0
          maximum: 4294967295
        kem:
          type: integer
          minimum: 0
          maximum: 4294967295
        onetime_id:
          type: integer
          minimum: 0
          maximum: 4294967295
        kem_id:
          type: integer
          minimum: 0
          maximum: 4294967295
        signed:
          type: object
          additionalProperties:
            type: integer
            minimum: 0
            maximum: 4294967295
        last_resort:
          type: integer
          minimum: 0
          maximum: 4294967295
      required:
      - onetime
      - kem
      - onetime_id
      - kem_id
      - signed
      - last_resort
    Epoch:
      type: object
      properties:
        epoch:
          type: integer
          minimum: 0
          maximum: 4294967295
      required:
      - epoch
    GroupEpoch:
      type: object
      properties:
        group:
          type: string
          pattern: ^[0-9a-f]{16}$
        gepoch:
          type: integer
          minimum: 0
          maximum: 4294967295
      required:
      - group
      - gepoch
    Settings:
      type: object
      properties:
        receipts:
          type: boolean
        presence:
          type: boolean
        requests:
          type: boolean
        discovery:
          type: boolean
    Problem:
      type: object
      required:
      - type
      - title
      - status
      properties:
        type:
          type: string
          pattern: ^/problems/[a-z-]+$
        title:
          type: string
        status:
          type: integer
        detail:
          type: string
        instance:
          type: string
    Send:
      type: object
      properties:
        seq:
          type: integer
          minimum: 0
          maximum: 9007199254740991
        after:
          type: integer
          minimum: 0
          maximum: 9007199254740991
        mid:
          type: string
          pattern: ^[A-Za-z0-9_-]*$
          minLength: 22
          maxLength: 22
        seen:
          type: integer
          minimum: 0
          maximum: 9007199254740991
        class:
          type: integer
          minimum: 0
          maximum: 7
        body:
          type: string
          pattern: ^[A-Za-z0-9_-]*$
          maxLength: 81920
        list:
          type: integer
          minimum: 0
          maximum: 4294967295
        gepoch:
          type: integer
          minimum: 0
          maximum: 4294967295
        keys:
          type: array
          items:
            type: object
            properties:
              device:
                type: integer
                minimum: 0
                maximum: 4294967295
              kind:
                type: integer
                minimum: 0
                maximum: 4294967295
              bytes:
                type: string
                pattern: ^[A-Za-z0-9_-]*$
            required:
            - device
            - kind
            - bytes
          maxItems: 8
        own:
          type: array
          items:
            type: object
            properties:
              device:
                type: integer
                minimum: 0
                maximum: 4294967295
              kind:
                type: integer
                minimum: 0
                maximum: 4294967295
              bytes:
                type: string
                pattern: ^[A-Za-z0-9_-]*$
            required:
            - device
            - kind
            - bytes
          maxItems: 8
        ownlist:
          type: integer
          minimum: 0
          maximum: 4294967295
        ttl:
          type: integer
          minimum: 0
          maximum: 4294967295
        flags:
          type: integer
          minimum: 0
          maximum: 4294967295
      required:
      - seq
      - after
      - mid
      - seen
      - class
    Ack:
      type: object
      properties:
        t:
          type: integer
        id:
          type: integer
          minimum: 0
          maximum: 9007199254740991
        seq:
          type: integer
          minimum: 0
          maximum: 9007199254740991
        lamport:
          type: integer
          minimum: 0
          maximum: 9007199254740991
        stamp:
          type: integer
          minimum: 0
          maximum: 9007199254740991
        shard:
          type: integer
          minimum: 0
          maximum: 4294967295
        offset:
          type: integer
          minimum: 0
          maximum: 9007199254740991
        time:
          type: integer
          minimum: 0
          maximum: 9007199254740991
        n:
          type: integer
          minimum: 0
          maximum: 9007199254740991
        dup:
          type: boolean
      required:
      - id
      - seq
      - lamport
      - stamp
      - shard
      - offset
      - time
    Recv:
      type: object
      properties:
        cursor:
          type: integer
          minimum: 0
          maximum: 9007199254740991
      required:
      - cursor
    Page:
      type: object
      properties:
        t:
          type: integer
        id:
          type: integer
          minimum: 0
          maximum: 9007199254740991
        items:
          type: array
          items:
            $ref: '#/components/schemas/Deliver'
          maxItems: 500
        next:
          type: integer
          minimum: 0
          maximum: 9007199254740991
        complete:
          type: boolean
        truncated:
          type: integer
          minimum: 0
          maximum: 9007199254740991
      required:
      - id
      - items
      - next
      - complete
    Deliver:
      type: object
      properties:
        t:
          type: integer
        n:
          type: integer
          minimum: 0
          maximum: 9007199254740991
        from:
          type: string
          pattern: ^[0-9a-f]{16}$
        dev:
          type: integer
          minimum: 0
          maximum: 4294967295
        seq:
          type: integer
          minimum: 0
          maximum: 9007199254740991
        mid:
          type: string
          pattern: ^[A-Za-z0-9_-]*$
          minLength: 22
          maxLength: 22
        lamport:
          type: integer
          minimum: 0
          maximum: 9007199254740991
        stamp:
          type: integer
          minimum: 0
          maximum: 9007199254740991
        time:
          type: integer
          minimum: 0
          maximum: 9007199254740991
        class:
          type: integer
          minimum: 0
          maximum: 7
        flags:
          type: integer
          minimum: 0
          maximum: 4294967295
        body:
          type: string
          pattern: ^[A-Za-z0-9_-]*$
          maxLength: 81920
        key:
          type: object
          properties:
            device:
              type: integer
              minimum: 0
              maximum: 4294967295
            kind:
              type: integer
              minimum: 0
              maximum: 4294967295
            bytes:
              type: string
              pattern: ^[A-Za-z0-9_-]*$
          required:
          - device
          - kind
          - bytes
        group:
          type: string
          pattern: ^[0-9a-f]{16}$
        list:
          type: integer
          minimum: 0
          maximum: 4294967295
        ttl:
          type: integer
          minimum: 0
          maximum: 4294967295
        kind:
          type: string
          maxLength: 32
        offset:
          type: integer
          minimum: 0
          maximum: 9007199254740991
      required:
      - n
      - flags
