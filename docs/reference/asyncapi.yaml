# Made by `make docs` from base/proto/wire.tbl and tests/golden/wire/; do not edit.
asyncapi: 3.1.0
info:
  title: Quipu stream
  version: '1'
  description: 'Frames of /v1/stream as the gateway sends and receives them, in quipu.v1.json. quipu.v1.cbor
    has the same with numbers for names: protocol.md, which also says what they mean.'
defaultContentType: application/json
channels:
  stream:
    address: /v1/stream
    bindings:
      ws:
        method: GET
    messages:
      hello:
        $ref: '#/components/messages/hello'
      welcome:
        $ref: '#/components/messages/welcome'
      auth:
        $ref: '#/components/messages/auth'
      ok:
        $ref: '#/components/messages/ok'
      send:
        $ref: '#/components/messages/send'
      ack:
        $ref: '#/components/messages/ack'
      deliver:
        $ref: '#/components/messages/deliver'
      recv:
        $ref: '#/components/messages/recv'
      sync:
        $ref: '#/components/messages/sync'
      page:
        $ref: '#/components/messages/page'
      caught_up:
        $ref: '#/components/messages/caught_up'
      signal:
        $ref: '#/components/messages/signal'
      watch:
        $ref: '#/components/messages/watch'
      presence:
        $ref: '#/components/messages/presence'
      credit:
        $ref: '#/components/messages/credit'
      notice:
        $ref: '#/components/messages/notice'
      ping:
        $ref: '#/components/messages/ping'
      pong:
        $ref: '#/components/messages/pong'
      error:
        $ref: '#/components/messages/error'
      goodbye:
        $ref: '#/components/messages/goodbye'
operations:
  receive_hello:
    action: receive
    channel:
      $ref: '#/channels/stream'
    messages:
    - $ref: '#/channels/stream/messages/hello'
  send_welcome:
    action: send
    channel:
      $ref: '#/channels/stream'
    messages:
    - $ref: '#/channels/stream/messages/welcome'
  receive_auth:
    action: receive
    channel:
      $ref: '#/channels/stream'
    messages:
    - $ref: '#/channels/stream/messages/auth'
  send_ok:
    action: send
    channel:
      $ref: '#/channels/stream'
    messages:
    - $ref: '#/channels/stream/messages/ok'
  receive_send:
    action: receive
    channel:
      $ref: '#/channels/stream'
    messages:
    - $ref: '#/channels/stream/messages/send'
  send_ack:
    action: send
    channel:
      $ref: '#/channels/stream'
    messages:
    - $ref: '#/channels/stream/messages/ack'
  send_deliver:
    action: send
    channel:
      $ref: '#/channels/stream'
    messages:
    - $ref: '#/channels/stream/messages/deliver'
  receive_recv:
    action: receive
    channel:
      $ref: '#/channels/stream'
    messages:
    - $ref: '#/channels/stream/messages/recv'
  receive_sync:
    action: receive
    channel:
      $ref: '#/channels/stream'
    messages:
    - $ref: '#/channels/stream/messages/sync'
  send_page:
    action: send
    channel:
      $ref: '#/channels/stream'
    messages:
    - $ref: '#/channels/stream/messages/page'
  send_caught_up:
    action: send
    channel:
      $ref: '#/channels/stream'
    messages:
    - $ref: '#/channels/stream/messages/caught_up'
  receive_signal:
    action: receive
    channel:
      $ref: '#/channels/stream'
    messages:
    - $ref: '#/channels/stream/messages/signal'
  send_signal:
    action: send
    channel:
      $ref: '#/channels/stream'
    messages:
    - $ref: '#/channels/stream/messages/signal'
  receive_watch:
    action: receive
    channel:
      $ref: '#/channels/stream'
    messages:
    - $ref: '#/channels/stream/messages/watch'
  receive_presence:
    action: receive
    channel:
      $ref: '#/channels/stream'
    messages:
    - $ref: '#/channels/stream/messages/presence'
  send_presence:
    action: send
    channel:
      $ref: '#/channels/stream'
    messages:
    - $ref: '#/channels/stream/messages/presence'
  receive_credit:
    action: receive
    channel:
      $ref: '#/channels/stream'
    messages:
    - $ref: '#/channels/stream/messages/credit'
  send_notice:
    action: send
    channel:
      $ref: '#/channels/stream'
    messages:
    - $ref: '#/channels/stream/messages/notice'
  receive_ping:
    action: receive
    channel:
      $ref: '#/channels/stream'
    messages:
    - $ref: '#/channels/stream/messages/ping'
  send_ping:
    action: send
    channel:
      $ref: '#/channels/stream'
    messages:
    - $ref: '#/channels/stream/messages/ping'
  receive_pong:
    action: receive
    channel:
      $ref: '#/channels/stream'
    messages:
    - $ref: '#/channels/stream/messages/pong'
  send_pong:
    action: send
    channel:
      $ref: '#/channels/stream'
    messages:
    - $ref: '#/channels/stream/messages/pong'
  send_error:
    action: send
    channel:
      $ref: '#/channels/stream'
    messages:
    - $ref: '#/channels/stream/messages/error'
  send_goodbye:
    action: send
    channel:
      $ref: '#/channels/stream'
    messages:
    - $ref: '#/channels/stream/messages/goodbye'
components:
  messages:
    hello:
      name: hello
      contentType: application/json
      payload:
        type: object
        properties:
          t:
            const: 1
          id:
            type: integer
            minimum: 0
            maximum: 9007199254740991
          token:
            type: string
            maxLength: 2048
          agent:
            type: string
            maxLength: 64
          window:
            type: integer
            minimum: 0
            maximum: 1024
          epoch:
            type: integer
            minimum: 0
            maximum: 4294967295
          cursor:
            type: integer
            minimum: 0
            maximum: 9007199254740991
          features:
            type: array
            items:
              type: string
            maxItems: 32
          trace:
            type: string
            maxLength: 64
        required:
        - t
        - id
        - token
        - agent
        - window
      examples:
      - payload:
          t: 1
          id: 1
          token: eyJhbGciOiJFZERTQSIsInR5cCI6InF1aXB1LWF0K2p3dCIsImtpZCI6ImsxIn0.eyJzdWIiOiI0ZjBjOWExYmUyZDM3NzE1In0.8_FaI-Q_E4js5FwvALpBv9KSCyJ51ANwdlX2FTwRQgVkV2HvDLZp5MmHm7Lbtkxf3Y3hAhHzB_0NA2a2uWzu5Q
          agent: quipu/0.1 (linux)
          window: 256
    welcome:
      name: welcome
      contentType: application/json
      payload:
        type: object
        properties:
          t:
            const: 2
          id:
            type: integer
            minimum: 0
            maximum: 9007199254740991
          session:
            type: string
            pattern: ^[A-Za-z0-9_-]*$
            minLength: 22
            maxLength: 22
          epoch:
            type: integer
            minimum: 0
            maximum: 4294967295
          n:
            type: integer
            minimum: 0
            maximum: 9007199254740991
          resumed:
            type: boolean
          heartbeat:
            type: integer
            minimum: 0
            maximum: 3600
          window:
            type: integer
            minimum: 0
            maximum: 1024
          limits:
            type: object
            additionalProperties:
              type: integer
              minimum: 0
              maximum: 9007199254740991
          time:
            type: integer
            minimum: 0
            maximum: 9007199254740991
          reason:
            type: string
            maxLength: 123
          truncated:
            type: integer
            minimum: 0
            maximum: 9007199254740991
          features:
            type: array
            items:
              type: string
            maxItems: 32
          cursor:
            type: integer
            minimum: 0
            maximum: 9007199254740991
        required:
        - t
        - id
        - session
        - epoch
        - n
        - resumed
        - heartbeat
        - window
        - limits
        - time
      examples:
      - payload:
          t: 2
          id: 1
          epoch: 1
          window: 256
          n: 88213
          time: 1764000000123
          limits:
            body: 61440
            pages: 4
            sends: 32
            message: 131072
            send_bytes: 1048576
          heartbeat: 60
          session: 7BjqyNdYseulLTwQ05rcbQ
          resumed: true
    auth:
      name: auth
      contentType: application/json
      payload:
        type: object
        properties:
          t:
            const: 3
          id:
            type: integer
            minimum: 0
            maximum: 9007199254740991
          token:
            type: string
            maxLength: 2048
        required:
        - t
        - id
        - token
      examples:
      - payload:
          t: 3
          id: 24
          token: eyJhbGciOiJFZERTQSIsInR5cCI6InF1aXB1LWF0K2p3dCIsImtpZCI6ImsxIn0.eyJzdWIiOiI0ZjBjOWExYmUyZDM3NzE1In0.8_FaI-Q_E4js5FwvALpBv9KSCyJ51ANwdlX2FTwRQgVkV2HvDLZp5MmHm7Lbtkxf3Y3hAhHzB_0NA2a2uWzu5Q
    ok:
      name: ok
      contentType: application/json
      payload:
        type: object
        properties:
          t:
            const: 4
          id:
            type: integer
            minimum: 0
            maximum: 9007199254740991
        required:
        - t
        - id
      examples:
      - payload:
          t: 4
          id: 255
    send:
      name: send
      contentType: application/json
      payload:
        type: object
        properties:
          t:
            const: 5
          id:
            type: integer
            minimum: 0
            maximum: 9007199254740991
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
          to:
            type: string
            pattern: ^[0-9a-f]{16}$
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
        - t
        - id
        - seq
        - after
        - mid
        - to
        - seen
        - class
      examples:
      - payload:
          t: 5
          id: 41
          seq: 1007
          after: 1006
          to: 4f0c9a1be2d37715
          mid: YHzq1mVBTK2c0y1vS1n3Xw
          seen: 88213
          class: 1
          list: 3
          body: zbJwjbOvbsdD7zpj7SRlwALaPd69ifkVIlGcy8Mgic-FMWsdjM_twvo4w-ycw96zvsYzF44x98hq9DPNlZOtMpOSaEhneJpaRbzlhR4ScO8aJqNcS16jfpHW1xSpVlOwjb1zk3rs6izVcYkQmhyvVxr640ZK4lsHjcfNRrPyfqIPG-YIM_NBJ8xN_d2WSd0YdZesbOwWZ7RHdhFn_7DL7uwIB3pcq3X5bMoWGdw2QaOzRZ6NZjk94K8zRSOYSL4tpb2zX4wKFXwO649ni_qX7wvVg8zjD2fNyAP9yi3if5_J6UuGXiTSBaOdxCeAtU7lsg0hGEnbVAtA-x5wdDke8i1-ugGZa8eBnzh9yvofj-bH5xkgXqvkyF7OZb5ZqZq4NL5wscdLaEelNcdO
          keys:
          - device: 1
            kind: 2
            bytes: SuQ_2DWEhKZbA8_zs_Dr5UeN6kg5jSRij0FClRjkvOATh20GJ6SPGY5dXuugROquznVFoRLYcu8fx692jk2nf1jg
          - device: 4
            kind: 1
            bytes: 94dZ6RjtAMDOshZTpXkGZOaljKZI5S9iTY7sr2wpIsnqPuiUHnHjTvUUmOhV_RuCeXQ3PY_yb9MC-tE05V042u7oe1k2rqFKCJ5NuH4pw0_2YIt21BPjYPGu8NGCaTuzV6ciTno81gMbgmoy5rQ-ZcT-TURKgiaN2fegaIWyqQOMlWbEwup8SyvvIprNBBHD0KgYJVRNdxSa-YCRjpiLos6qOngNomXJ7pX8nVMvkq3s-vm6ySidsDHcKc0QaOna2wZivIC1NV2XPPUIFH3rFlsETupdBJsq_Ax4md-mlOeyynn6-eES7MXp7ct8kfGR_U5vHeR_dqs1PZ1OeqJuCGEh6ig2fEATnOd3GcJ8NrqrtkEtzvgPcP4XjPUlcNlSFpWNR08WVG2eXunAIsOAEp_tbbnCP2wSHkYoozgmqm--oEBTMOzTcoOisWbv87oV2LmGZEnScDUE7LO10CrfcKCc_NLEUMVwjSWer_kHprvpAvG2X7upytPMTgU6dSgwfwokvdVMVfkjajns0LC1L8cQKgnVPGuAfIibYL2eJoqud7QPeSUAgmkkowxcZS6qQHtP76VaxX0yvAIHj2S77raYlT8FrC8eT3sNQSHW6mVLiYqCzlN_8rfZAYPAjYOt3VZQpqIYNIIkbfS3YUYjCgR8hseXRBiI--UDDY1Le4ncXTURdCdpxp5j14sMvebIhIZtmx3gYLreypNgAJ4W02WXLDkfhv8XuSv4fbQkXvbn5d-nlodb9IzsOMWwxvarbixjTJrrvcQffZBVxUAS24AqVrtgFdS6SiWHDW24ZRRuoU62qScMFEpAUi0_j30MiiFyVCcKqg0LEFswW3G8TwVTf0tuGqRZJQbfC67cvYfC0NnlOEEPX8Dh8J0uY6h2PdttIehWMbaZ5x-YXYAbtqcnrCJupuL5yeXPgFbt3isEm_FN5q1bEwG4Qa63bZrkk-BG2nwakPYCg0vMhb7dJcSqIESCe1YoPxMuIQaAMLexhG29VS6x0s7vq6Edymzg_NNnRUWiV7HBiWYHD4SSJbYWEXs2FkRbMolgHpSFn6DqHrNdebfS5DKUXZUA2VoxBZwBm71rQjNkd2rMlCm-HIgoZz49M4hgFze4CJgrdVzn3yqqg8s89A6nN8N4BwScv6CLhXmKdbOz9IE1mdvTjgxhwkfIRFHBSmWUfQd9l9fntOC_0As2GUzlmrQlTy3yRz1h0ju-IBr_ALsWt-_eyMtoyTxxdHTuoWtRH0mjYE_RTtmXalRKH6CCK_5JS1HOelIcUu3ABr_u19qqLbAfxnmSyu1qG03Pwz4-pUJFOF_3qJwpBV4xEt6mY8lwJ3N9oMIyFK0-RUfA-Fi86WWbXTe_Wkb8DhedWcu33-arI0vbEQtGzEgY9BSiVZyJRbvkxlEqVC6EbEtsrR932BgvarddVOOn4_54VZHPSTuY47E9_CbgZt0l-r1_i0xJUX-90suSflSbjSSs4kmRCzj3I5NXbhOidtHSCLdsvHzmM7WMzZoXFd5eYUyqnk3zYnxHFUxcdSOHSkqSzTe2qmeKe1hQNNBbGEJ62-IX7n6vZ3eba_WIB8olRLza5Mj6TgGd
          own:
          - device: 2
            kind: 2
            bytes: gUKjfgqT3bdEhVqoELlj0bKKz60_iVtxxunthw7MoLUuDWwXfRCLvkuzv1ZMe9PsMU5q8gEkXkYEAJdKIkcKED0A
          ownlist: 5
          ttl: 604800
    ack:
      name: ack
      contentType: application/json
      payload:
        type: object
        properties:
          t:
            const: 6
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
        - t
        - id
        - seq
        - lamport
        - stamp
        - shard
        - offset
        - time
      examples:
      - payload:
          t: 6
          id: 41
          seq: 1007
          lamport: 88214
          stamp: 88214
          time: 1764000000123
          shard: 3
          offset: 4294967296
    deliver:
      name: deliver
      contentType: application/json
      payload:
        type: object
        properties:
          t:
            const: 7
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
        - t
        - n
        - flags
      examples:
      - payload:
          t: 7
          seq: 1007
          mid: YHzq1mVBTK2c0y1vS1n3Xw
          class: 1
          list: 3
          body: zbJwjbOvbsdD7zpj7SRlwALaPd69ifkVIlGcy8Mgic-FMWsdjM_twvo4w-ycw96zvsYzF44x98hq9DPNlZOtMpOSaEhneJpaRbzlhR4ScO8aJqNcS16jfpHW1xSpVlOwjb1zk3rs6izVcYkQmhyvVxr640ZK4lsHjcfNRrPyfqIPG-YIM_NBJ8xN_d2WSd0YdZesbOwWZ7RHdhFn_7DL7uwIB3pcq3X5bMoWGdw2QaOzRZ6NZjk94K8zRSOYSL4tpb2zX4wKFXwO649ni_qX7wvVg8zjD2fNyAP9yi3if5_J6UuGXiTSBaOdxCeAtU7lsg0hGEnbVAtA-x5wdDke8i1-ugGZa8eBnzh9yvofj-bH5xkgXqvkyF7OZb5ZqZq4NL5wscdLaEelNcdO
          ttl: 604800
          n: 513
          from: 4f0c9a1be2d37715
          dev: 1
          lamport: 88214
          stamp: 88214
          time: 1764000000123
          key:
            device: 1
            kind: 2
            bytes: SuQ_2DWEhKZbA8_zs_Dr5UeN6kg5jSRij0FClRjkvOATh20GJ6SPGY5dXuugROquznVFoRLYcu8fx692jk2nf1jg
          flags: 0
    recv:
      name: recv
      contentType: application/json
      payload:
        type: object
        properties:
          t:
            const: 8
          cursor:
            type: integer
            minimum: 0
            maximum: 9007199254740991
        required:
        - t
        - cursor
      examples:
      - payload:
          t: 8
          cursor: 516
    sync:
      name: sync
      contentType: application/json
      payload:
        type: object
        properties:
          t:
            const: 9
          id:
            type: integer
            minimum: 0
            maximum: 9007199254740991
          limit:
            type: integer
            minimum: 0
            maximum: 500
          cursor:
            type: integer
            minimum: 0
            maximum: 9007199254740991
          before:
            type: integer
            minimum: 0
            maximum: 9007199254740991
        required:
        - t
        - id
        - limit
      examples:
      - payload:
          t: 9
          id: 7
          cursor: 0
          limit: 500
    page:
      name: page
      contentType: application/json
      payload:
        type: object
        properties:
          t:
            const: 10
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
        - t
        - id
        - items
        - next
        - complete
      examples:
      - payload:
          t: 10
          id: 7
          items:
          - seq: 5
            mid: v8c16aPgiapsfyoFje8Z6g
            class: 2
            body: LnFEPT-IIj9UjDvfp4aDsjb3dcYhkJTK1irD35sJUQEw67MR-RZMhw
            n: 1
            from: 4f0c9a1be2d37715
            dev: 1
            lamport: 1
            stamp: 2
            time: 3
            key:
              device: 2
              kind: 1
              bytes: sXjX6QDKPG6MrC5MWo12jnKW2GzeAsCaESISEJISyXpiSpMIx7oAvHUaS4REIqCIWwIqtvSB-NgbmZ2XZl4r5aFDvu1TcQ
            flags: 1
          - n: 2
            flags: 16
            kind: erased
          - seq: 6
            mid: 1P1qO62_g-v06rShO6dVnw
            class: 3
            n: 3
            from: 00000000000000a1
            dev: 2
            lamport: 4
            stamp: 4
            time: 5
            flags: 0
            group: c1b2a39485766758
          next: 4
          complete: false
    caught_up:
      name: caught_up
      contentType: application/json
      payload:
        type: object
        properties:
          t:
            const: 11
          n:
            type: integer
            minimum: 0
            maximum: 9007199254740991
        required:
        - t
        - n
      examples:
      - payload:
          t: 11
          n: 516
    signal:
      name: signal
      contentType: application/json
      payload:
        type: object
        properties:
          t:
            const: 12
          to:
            type: string
            pattern: ^[0-9a-f]{16}$
          kind:
            type: string
            maxLength: 32
          body:
            type: string
            pattern: ^[A-Za-z0-9_-]*$
            maxLength: 81920
          ttl:
            type: integer
            minimum: 0
            maximum: 4294967295
          dev:
            type: integer
            minimum: 0
            maximum: 4294967295
          from:
            type: string
            pattern: ^[0-9a-f]{16}$
          group:
            type: string
            pattern: ^[0-9a-f]{16}$
        required:
        - t
        - to
        - kind
        - body
        - ttl
      examples:
      - payload:
          t: 12
          to: 4f0c9a1be2d37715
          body: 8_FaI-Q_E4js5FwvALpBv9KSCyJ51ANwdlX2FTwRQgVkV2HvDLZp5MmHm7Lbtkxf3Y3hAhHzB_0NA2a2uWzu5cfvRa_WSUvIu0S1J0zi5G2R66Wti3E2ppOCm-pLvVpZxMsAmQ
          ttl: 6
          kind: typing
    watch:
      name: watch
      contentType: application/json
      payload:
        type: object
        properties:
          t:
            const: 13
          id:
            type: integer
            minimum: 0
            maximum: 9007199254740991
          accounts:
            type: array
            items:
              type: string
              pattern: ^[0-9a-f]{16}$
            maxItems: 200
        required:
        - t
        - id
        - accounts
      examples:
      - payload:
          t: 13
          id: 9
          accounts:
          - 4f0c9a1be2d37715
          - 00000000000000a1
          - ffffffffffffffff
    presence:
      name: presence
      contentType: application/json
      payload:
        type: object
        properties:
          t:
            const: 14
          presence:
            type: integer
            minimum: 0
            maximum: 1
          from:
            type: string
            pattern: ^[0-9a-f]{16}$
          last:
            type: integer
            minimum: 0
            maximum: 9007199254740991
        required:
        - t
        - presence
      examples:
      - payload:
          t: 14
          presence: 1
    credit:
      name: credit
      contentType: application/json
      payload:
        type: object
        properties:
          t:
            const: 15
          window:
            type: integer
            minimum: 0
            maximum: 1024
        required:
        - t
        - window
      examples:
      - payload:
          t: 15
          window: 512
    notice:
      name: notice
      contentType: application/json
      payload:
        type: object
        properties:
          t:
            const: 16
          kind:
            type: string
            maxLength: 32
          from:
            type: string
            pattern: ^[0-9a-f]{16}$
          list:
            type: integer
            minimum: 0
            maximum: 4294967295
        required:
        - t
        - kind
      examples:
      - payload:
          t: 16
          kind: token-expiring
    ping:
      name: ping
      contentType: application/json
      payload:
        type: object
        properties:
          t:
            const: 17
          id:
            type: integer
            minimum: 0
            maximum: 9007199254740991
        required:
        - t
        - id
      examples:
      - payload:
          t: 17
          id: 23
    pong:
      name: pong
      contentType: application/json
      payload:
        type: object
        properties:
          t:
            const: 18
          id:
            type: integer
            minimum: 0
            maximum: 9007199254740991
        required:
        - t
        - id
      examples:
      - payload:
          t: 18
          id: 24
    error:
      name: error
      contentType: application/json
      payload:
        type: object
        properties:
          t:
            const: 19
          problem:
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
          id:
            type: integer
            minimum: 0
            maximum: 9007199254740991
          seq:
            type: integer
            minimum: 0
            maximum: 9007199254740991
          code:
            type: integer
            minimum: 0
            maximum: 4999
          retry_ms:
            type: integer
            minimum: 0
            maximum: 9007199254740991
        required:
        - t
        - problem
      examples:
      - payload:
          t: 19
          id: 41
          seq: 1007
          problem:
            type: /problems/unavailable
            title: Unavailable
            status: 503
            outcome: unknown
            instance: r-1
    goodbye:
      name: goodbye
      contentType: application/json
      payload:
        type: object
        properties:
          t:
            const: 20
          code:
            type: integer
            minimum: 0
            maximum: 4999
          reason:
            type: string
            maxLength: 123
          retry_ms:
            type: integer
            minimum: 0
            maximum: 9007199254740991
        required:
        - t
        - code
      examples:
      - payload:
          t: 20
          code: 1012
  schemas:
    Deliver:
      type: object
      properties:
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
