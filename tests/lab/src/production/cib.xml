<cib crm_feature_set="3.16.1" validate-with="pacemaker-3.9" epoch="1" num_updates="0" admin_epoch="0">
  <configuration>
    <crm_config>
      <cluster_property_set id="cib-bootstrap-options">
        <!-- option -->
        <!-- reaction -->
      </cluster_property_set>
    </crm_config>
    <nodes/>
    <resources>
      <!-- device -->
      <clone id="db-clone">
        <meta_attributes id="db-meta"><nvpair id="db-promotable" name="promotable" value="true"/></meta_attributes>
        <primitive id="db" class="ocf" provider="lab" type="writer">
          <operations>
            <op id="db-promoted" name="monitor" role="Promoted" interval="10s"/>
            <op id="db-unpromoted" name="monitor" role="Unpromoted" interval="11s"/>
          </operations>
        </primitive>
      </clone>
      <!-- dependent -->
    </resources>
    <constraints/>
  </configuration>
  <status/>
</cib>
