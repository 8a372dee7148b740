# Replaces a DoubleDutch server. For `tenure serve` see docs/operate/install.md. In the root of the checkout, run:
#   docker compose --project-directory . --file packaging/doubledutch/docker-compose.yml up --build
services:
  dd_server:
    build: .
    image: tenure:0.8.0          # after `docker load` of a release, leave out --build
    pull_policy: never
    command: ["8000"]            # the port comes first, always; see docs/reference/doubledutch.md for the letters after it
    ports:
      - "8000:8000"
    volumes:
      - locks:/data
    # Compose mounts the three files with their owner and mode, and openssl lets only the owner read a key. If user 65532
    # can read them, remove these two lines before the first start, and the server runs as that user.
    user: "0:0"
    cap_add: [DAC_OVERRIDE]
    secrets:
      - source: crt
        target: /certificate.crt
      - source: key
        target: /privateKey.key
      - source: API-key
        target: /config.txt
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    stop_grace_period: 45s
    restart: unless-stopped

volumes:
  locks:

secrets:
  key:
    file: ./SSL/privateKey.key   # change this to your private key
  crt:
    file: ./SSL/certificate.crt  # change this to your certificate
  API-key:
    file: ./config.txt           # change this to the file whose first line is your API key
