# Replaces a DoubleDutch server: docker compose up --build. For `tenure serve` see docs/install.md.
services:
  dd_server:
    build: .
    command: ["8000"]            # the port comes first, always; see docs/doubledutch.md for the letters after it
    ports:
      - "8000:8000"
    volumes:
      - locks:/data
    # The three files have to be readable by user 65532, as whom the server runs.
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
