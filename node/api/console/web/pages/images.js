// The images that the cluster stores, and the registry images whose digests it has recorded.
import { call } from '../api.js';
import { may, useCluster, useLoad } from '../state.js';
import { ConfirmButton, count, html, imageName, Note, Page, Section, size, Time, Words } from '../ui.js';
import { Updates } from './images-updates.js';
import { actionsColumn, Loaded, UsedBy, useOutcome, useRecordsStyle } from './records.js';

export default function Images({ query }) {
  useRecordsStyle();
  const images = useLoad('/images', [useCluster().apps]);
  const [outcome, report] = useOutcome();
  const done = (text) => { report(text); images.reload(); };
  const unused = may('images:write') ? images.data?.filter((i) => !i.used_by?.length) ?? [] : [];
  const columns = [
    { title: 'Image', cell: (i) => html`${imageName(i.ref)} ${!i.newest && html`<span class="tag">older</span>`}<small class="mono">${imageName(i.digest)}</small>` },
    { title: 'Used by', cell: (i) => html`<${UsedBy} apps=${i.used_by} />` },
    { title: 'Platforms', cell: (i) => i.platforms?.map((p) => p.replace('linux/', '')).join(', ') },
    { title: 'Size', class: 'num', cell: (i) => (i.registry ? `on ${i.registry}` : i.missing ? 'missing: push it again' : size(i.size)) },
    { title: 'Added', cell: (i) => html`<${Time} value=${i.pushed_at} /><${Note} text=${i.by && `by ${i.by}`} />` },
    unused.length > 0 && actionsColumn((i) => unused.includes(i) && html`
      <${ConfirmButton} label="Remove" name="Remove ${i.ref} ${imageName(i.digest)}" title="Remove ${i.ref}?" danger effect="No kept revision uses this image."
        run=${() => call('DELETE', `/images/${encodeURIComponent(i.id)}`).then(() => done(`Removed ${i.ref}.`))} />`),
  ];
  const actions = unused.length > 0 && html`
    <${ConfirmButton} label="Remove unused images" danger effect="This removes every image that no kept revision uses: ${unused.map((i) => i.ref).join(', ')}."
      run=${() => call('POST', '/images/prune', {}).then((gone) => done(`Removed ${count(gone?.length ?? 0, 'image')}.`))} />`;
  return html`
    <${Page} title="Images" lead="Images pushed to the cluster, and registry images that apps are pinned to." actions=${actions}>
      ${outcome}
      <${Updates} checkNow=${query.has('check')} />
      <${Section} title="All images">
        <${Loaded} from=${images} caption="Images" columns=${columns} empty=${html`<${Words} text="No images found. Run \`piccolo image push\` to add one." />`} />
      <//>
    <//>`;
}
