# Looks for known vulnerabilities in the images of the newest release. Fails if a severe one has a fix: then a new release is due.
name: scan
on:
  schedule:
    - cron: "41 4 * * 1"
  workflow_dispatch:
permissions:
  contents: read

jobs:
  scan:
    runs-on: ubuntu-24.04
    env:
      GH_TOKEN: ${{ github.token }}
      GH_REPO: ${{ github.repository }}
    steps:
      - uses: sigstore/cosign-installer@6f9f17788090df1f26f669e9d70d6ae9567deba6 # v4.1.2
      - uses: actions/setup-go@4dc6199c7b1a012772edbd06daecab0f50c9053c # v6.1.0
        with:
          go-version: "1.26"
          cache: false
      # Scanners find no packages in static programs, but in the SBOM that is attached to the image.
      - shell: bash # with pipefail
        run: |
          version=$(gh release list --json tagName,isLatest --jq '.[] | select(.isLatest).tagName')
          [[ $version ]] || { echo "There is no release yet."; exit; }
          go install github.com/anchore/grype/cmd/grype@v0.120.0
          owner=${GH_REPO%/*}
          for program in controller speaker; do
            cosign verify-attestation --type spdxjson --certificate-oidc-issuer https://token.actions.githubusercontent.com \
              --certificate-identity "https://github.com/$GH_REPO/.github/workflows/release.yml@refs/tags/$version" \
              "ghcr.io/${owner,,}/$program:$version" | jq --raw-output .payload | base64 --decode | jq .predicate >sbom.json
            grype --only-fixed --fail-on high sbom:sbom.json
          done
